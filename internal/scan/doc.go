// Package scan reads a whole kernel map once, and passes its elements to all who need them.
//
// A Reader passes each Chunk to its consumers, in their order, and then rests, so that a large
// map does not take a whole CPU. RestAfterEach and RestWhenBehind are two policies for that.
// Elements is the short form for work that must not rest.
//
// A scan is no snapshot: mapwatch.Map.Scan says which elements it sees. The package starts no
// goroutine, and does not decide when a map is read. Start reading at Reader.Read.
package scan
