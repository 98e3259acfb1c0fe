package reconcile

// An event tells something of a key: a record, an element that a scan read, another member's
// entry, or the lookup that settles what these leave open. Whoever takes the event writes down
// what is known as facts, asks judge, and carries the verdict out.

// facts are what is known of a key. The zero value: the kernel map has what the store says.
type facts struct {
	holds  holding
	cause  cause
	policy Fate
	waits  bool // the entry still waits to be written to the kernel map
}

// holding is what the kernel map holds for a key, compared with the entry.
type holding uint8

const (
	holdsEntry   holding = iota // the same
	holdsMoved                  // the same, but a write is due: for its times, or see rewrite.go
	holdsDue                    // the same, but the entry is to get a new version
	holdsKnown                  // something else, and that needs nothing
	holdsUnknown                // only a lookup can tell
	holdsOlder                  // something from before the entry
	holdsChange                 // what came of a change on this host
)

// cause is who made a change on this host.
type cause uint8

const (
	byProgram cause = iota
	byKernel        // it evicted the key
	onStandby       // a program, but the entry outlives that: see takeover.go
)

// verdict is what a key needs.
type verdict uint8

const (
	verdictInSync   verdict = iota // nothing
	verdictLookup                  // a lookup
	verdictHoldBack                // write the entry, once this host is active
	verdictWrite                   // write the entry
	verdictUndo                    // likewise, over a change that must not stay
	verdictEvict                   // note that the kernel evicted the entry
	verdictStamp                   // make a version of the change
)

// judge returns what a key needs: the first line that fits.
func decide(k facts) verdict {
	switch {
	case k.holds == holdsEntry, k.holds == holdsKnown:
		return verdictInSync
	case k.holds == holdsMoved:
		return verdictWrite
	case k.holds == holdsUnknown:
		return verdictLookup
	case k.cause == onStandby:
		return verdictHoldBack
	case k.holds == holdsOlder, k.cause == byKernel && k.waits: // evicted was what there was before the entry
		return verdictWrite
	case k.cause == byKernel:
		return verdictEvict
	case k.policy == FateSpread:
		return verdictStamp
	case k.policy == FateUndo:
		return verdictUndo
	case k.waits: // the change would stay, but the entry is newer
		return verdictWrite
	}
	return verdictInSync
}
