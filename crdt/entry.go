package crdt

import (
	"bytes"
	"cmp"
)

// Entry is one version of one key: a value, or a tombstone, which says that the
// key was deleted. The function that returns an Entry says who owns Key and
// Value.
type Entry struct {
	Key     []byte
	Value   []byte // empty in a tombstone
	Version Version
	Deleted bool // a tombstone
}

// Compare orders two entries of one key: by Version, then a tombstone above a
// value, then by the bytes of Value. The greater entry wins. Compare ignores
// Key.
//
// It returns 0 only if both entries say the same. So the winner never depends
// on the order of arrival, not even when two members share an ID.
func (e Entry) Compare(f Entry) int {
	if c := e.Version.Compare(f.Version); c != 0 {
		return c
	}
	if e.Deleted != f.Deleted {
		if e.Deleted {
			return 1
		}
		return -1
	}
	return bytes.Compare(e.Value, f.Value)
}

// MaxMemberBytes is the length of the longest member ID.
const MaxMemberBytes = 255

// Version says when a key got its value, and from which member. A member stamps
// each change of a key with a greater Time. It keeps the version if only the
// times in a value get later because its clocks have moved. Otherwise a version
// can repeat only if two members share an ID, or a member loses its state
// (HAZARDs in the package documentation).
type Version struct {
	Time   Timestamp
	Member string // ID of the member that captured the change, 1 to MaxMemberBytes bytes
}

// Compare orders by Time, then by the bytes of Member. It returns -1, 0 or 1.
func (v Version) Compare(w Version) int {
	if c := v.Time.Compare(w.Time); c != 0 {
		return c
	}
	return cmp.Compare(v.Member, w.Member)
}
