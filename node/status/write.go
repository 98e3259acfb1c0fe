package status

// WriteReport says what a write did to this member's entries. The JSON names are a contract.
type WriteReport struct {
	Map         string `json:"map"`
	Keys        int    `json:"keys"`               // Keys counts the distinct usable keys of the input.
	Added       int    `json:"added"`              // Added counts the keys that had no value.
	Renewed     int    `json:"renewed"`            // Renewed counts the keys that had the same value.
	Changed     int    `json:"changed"`            // Changed counts the keys that had another value.
	Deleted     int    `json:"deleted"`            // Deleted counts the keys that lost their value.
	OtherFamily int    `json:"other_family"`       // OtherFamily counts the skipped addresses of the other IP version.
	Pending     int    `json:"pending"`            // Pending counts the writes that are replicated, but that this host's kernel map has refused.
	DryRun      bool   `json:"dry_run"`            // DryRun means that nothing was written.
	Excepted    int    `json:"excepted,omitempty"` // Excepted counts the lines that LoadOptions.Except has removed or cut.
	Outdated    int    `json:"outdated,omitempty"` // Outdated counts the entries of an agent's saved dump that have lost to later changes.
	LeftOut     string `json:"left_out,omitempty"` // LeftOut names the struct members of a dump that were not loaded, between commas: those that the map lacks, and counters without LoadOptions.Counters.
	Warnings    string `json:"warnings,omitempty"` // Warnings has one line for each warning, such as of members that do not get the write.
	Partial     bool   `json:"partial,omitempty"`  // Partial means that the load is not complete.
}

// UndoReport says what an undo did. Keys counts the keys that the selected changes have touched. The
// JSON names are a contract.
type UndoReport struct {
	WriteReport
	Authors     map[string]int `json:"authors"`                // Authors counts the selected changes by member.
	Later       int            `json:"later"`                  // Later counts the keys that stay, because they were written later.
	Expired     int            `json:"expired"`                // Expired counts the former entries that would have expired by now.
	NotRestored string         `json:"not_restored,omitempty"` // NotRestored names the parts of the map's values that have no history.
	Revert      string         `json:"revert,omitempty"`       // Revert is the command that takes the undo back.
}
