package status

import "time"

// History has the entries that a key has had on one member. The JSON names are a contract.
type History struct {
	Key    string    `json:"key"`    // Key is in hex.
	Begins time.Time `json:"begins"` // The member has recorded changes since Begins.
	// Entries has at most 1000 entries and tombstones, and ends with the present one. Of the
	// renewals, it has only the last one before each change. An entry can lack its value if the
	// history has a gap after it.
	Entries []Entry `json:"entries"`
}
