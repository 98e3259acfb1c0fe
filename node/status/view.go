package status

import "time"

// View is what one member says of its maps and of the other members. The JSON names are a
// contract.
type View struct {
	Node    string       `json:"node"`
	Self    bool         `json:"self"`
	Error   string       `json:"error"` // Error says why the member did not answer. Maps and Members are then empty.
	Maps    []MapView    `json:"maps"`
	Members []MemberView `json:"members"` // Members lists all other members that the answering member knows.
}

// MapView is one map of a View. The JSON names are a contract.
type MapView struct {
	Name         string `json:"name"`
	Digest       string `json:"digest"` // Members with the same Digest have the same entries.
	Entries      int    `json:"entries"`
	Tombstones   int    `json:"tombstones"`
	PendingApply int    `json:"pending_apply"`
}

// MemberView is one other member of a View. The JSON names are a contract.
type MemberView struct {
	Node     string    `json:"node"`
	State    string    `json:"state"`
	InSync   bool      `json:"in_sync"`
	LastSync time.Time `json:"last_sync"` // LastSync is zero if the two members have never compared their entries.
}
