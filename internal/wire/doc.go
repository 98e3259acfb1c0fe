// Package wire turns the messages between members into bytes and back. It knows entries
// (package crdt), and neither members nor sockets.
//
// A message travels in a frame: a header with a checksum, and a body in msgpack. Each message
// is a type with an Encode method; Open and Decoder.Decode are the way back. The entries of
// one map travel in a Batch, column by column.
//
// It promises that the last release understands this one, and the reverse: testdata holds the
// bytes of each message, and they do not change. Decoding foreign bytes never panics, and
// allocates at most a small multiple of their length.
//
// Start reading at Frame. state.go has what members report of their maps, sync.go the
// messages of a session of anti-entropy, ask.go questions
// to other members, and answer.go what is in their bodies.
//
// Before you change a message, read "How a message may change" in docs/contributing/architecture.md.
package wire
