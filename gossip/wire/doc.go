// Package wire turns the messages between members into bytes and back. It knows entries
// (package crdt), and neither members nor sockets.
//
// Programs outside this module can rely only on what docs/embedding.md offers. Everything else
// here may change with any release.
//
// A message travels in a frame: a header with a checksum, and a body in msgpack. Each message
// is a type with an Encode method; Open and Decoder.Decode are the way back. The entries of
// one map travel in a Batch, column by column.
//
// It promises that members of all released versions understand each other: testdata holds the
// bytes of each message, and they do not change. Decoding foreign bytes never panics, and
// allocates at most a small multiple of their length.
//
// Start reading at Frame. state.go has what members report of their maps, sync.go the
// messages of a session of anti-entropy, ask.go questions
// to other members, and answer.go what is in their bodies.
//
// # How a message may change
//
// Members of released versions run for years. Those without CapOptionalFields reject a message that has
// one field more than they know. So:
//
//   - What was released keeps its fields, their order and their meaning, and the numbers of each
//     Kind, AskKind, AnswerStatus and capability. Add new ones at the end.
//   - A new fact is an optional field at the end of a message or record. The encoder takes the receiver's
//     Capabilities, and writes the field only with CapOptionalFields. The decoder reads it if reader.more
//     says so. State.Capabilities is an example. Fields have positions: to write one, write all before it.
//   - New behaviour that other members rely on is a new capability. It is known after the first exchange
//     of digests with the member; until then, the member counts as lacking it.
//   - A new message is a new Kind or a new AskKind. Earlier members skip the one and answer
//     AnswerUnknown to the other. The sender must do well without an answer.
//   - Protocol stays 3, because a released member refuses all that say another number.
//   - Meta and the State of a push/pull gain nothing, because they reach members of any release. Put
//     no new fact into a BootID or a Version.
//   - What both sides compute is part of the protocol, too: digests, buckets, parts, fingerprints
//     and the hints of a SyncLack.
//
// TestReleasedDecoders in test/upgrade gives the fullest message of each encoder to the decoder of each release.
package wire
