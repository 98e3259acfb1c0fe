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
// Members of released versions run for years, and they refuse a message that has one field more
// or less than they know. So:
//
//   - What was released keeps its fields, their order and their meaning, and the numbers of each
//     Kind, AskKind and AnswerStatus. Add new ones at the end.
//   - Something new to say is a new Kind or a new AskKind. Earlier members skip the one and answer
//     AnswerUnknown to the other. The sender must do well without an answer.
//   - If a message itself has to change, a version reads both forms, and writes the new one only to
//     members that know it. The number of fields tells the forms apart. Batch, State and AskBuckets do so for
//     Protocol2: their encoders are told what the receiver speaks.
//   - Protocol stays 3, because a released member refuses all that say another number. What a
//     member understands beyond that, the first letter of its BootID tells: see mark.
//   - What both sides compute is part of the protocol, too: digests, buckets, parts, fingerprints
//     and the hints of a SyncLack.
//
// A Meta always has five or six fields. There is room for more in its Version: up to 64 bytes of
// printable text, which earlier members only show. Put a space and "name=value" behind the version
// itself, cut the version if both do not fit, and take them apart in DecodeMeta. memberlist's
// UpdateNode spreads a Meta that changed; Node and BootID must stay. The BootID carries Meta.Origin, which never
// changes. An answer to a question (a new AskKind) has room for all that need not be known before a
// member is let in.
package wire
