// Package scan reads a whole kernel map once, in chunks.
//
// A Reader passes each Chunk to its consumer, and then rests, so that a large map does not take a
// whole CPU. Elements is the short form for work that must not rest.
//
// A scan is no snapshot: mapwatch.Map.Scan says which elements it sees. The package starts no
// goroutine, and does not decide when a map is read. Start reading at Reader.Read.
package scan
