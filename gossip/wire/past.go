package wire

import "hash/fnv"

// PastMember is the little that is kept of a member that no longer counts: enough to contradict a
// member that still misses it.
type PastMember struct {
	ID      uint64 // PastID of its node ID
	Start   int64  // Meta.Start of its last run
	Since   int64  // when it went, in seconds since the Unix epoch
	Left    bool   // Gone.State is Left
	Removed bool   // see Gone
}

// PastID returns what stands for a node ID in a PastMember. It is part of the protocol.
func PastID(node string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(node)) // it never fails
	return h.Sum64()
}

// Past answers AskPast. State directories have the same bytes.
type Past []PastMember

// Encode returns the body of an answer, with the first MaxGone members.
func (past Past) Encode() []byte {
	past = past[:min(len(past), MaxGone)]
	w := newBody(1, 32*len(past)+8)
	w.array(len(past))
	for _, m := range past {
		w.array(5)
		w.uint(m.ID)
		w.int(m.Start)
		w.int(m.Since)
		w.flag(m.Left)
		w.flag(m.Removed)
	}
	return w.body()
}

// DecodePast is the reverse of Past.Encode.
func DecodePast(body []byte) (Past, error) {
	return readBody(body, 1, func(r *reader, past *Past) {
		r.list(MaxGone, func() {
			r.record(5, func() {
				*past = append(*past, PastMember{ID: r.uint(), Start: r.int(), Since: r.int(), Left: r.flag(), Removed: r.flag()})
			})
		})
	})
}
