package wire

import "hash/fnv"

// PastMember is the minimal record of a forgotten member. It suffices to correct another member
// that still waits for the forgotten member.
type PastMember struct {
	ID      uint64 // ID is the PastID of the member's node ID.
	Start   int64  // Start is the Meta.Start of the member's last instance.
	Since   int64  // Since is when the member departed, in seconds since the Unix epoch.
	Left    bool   // The member left cleanly, instead of failing.
	Removed bool   // The member is not expected back, as in Gone.Removed.
}

// PastID hashes a node ID for PastMember.ID. The hash is part of the protocol.
func PastID(node string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(node)) // it never fails
	return h.Sum64()
}

// Past lists forgotten members, as the answer to AskPast. The state directory stores the list in
// the same encoding.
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
