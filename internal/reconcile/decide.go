package reconcile

// Each event shows something about a key: a record, an element that a scan has read, another
// member's entry, or a lookup. The method that takes the event writes down what is known as facts,
// passes them to decide, and carries out the verdict.

// facts are what an event shows about a key. The zero value means that the kernel map has what the
// store says.
type facts struct {
	holds  holding
	cause  cause
	policy Fate
	waits  bool // the entry still waits to be written to the kernel map
}

// holding is how the kernel map's content for a key compares with the store's entry.
type holding uint8

const (
	holdsEntry holding = iota // the kernel's content equals the entry
	// holdsMoved means that the kernel's content equals the entry, but a write is due: the
	// element's times are outdated, or the write saves the element from eviction (lru_rewrite.go).
	holdsMoved
	holdsDue     // the kernel's content equals the entry, but the entry is due for a new version
	holdsKnown   // the kernel's content differs from the entry for a known reason, which needs no action
	holdsUnknown // only a lookup can show how the kernel's content compares with the entry
	holdsOlder   // the kernel's content is older than the entry
	holdsChange  // the kernel's content results from a change on this host
)

// cause is who made a change on this host.
type cause uint8

const (
	byProgram cause = iota
	byKernel        // the kernel evicted the key
	onStandby       // a program changed or removed the element on a standby host; that is not replicated, see standby.go
)

// verdict is the action that a key needs.
type verdict uint8

const (
	verdictInSync   verdict = iota // do nothing
	verdictLookup                  // look the key up in the kernel
	verdictHoldBack                // write the entry, once this host is active
	verdictWrite                   // write the entry
	verdictUndo                    // write the entry over a local change that must not stay
	verdictEvict                   // note that the kernel evicted the entry
	verdictStamp                   // give the local change a version, and replicate it
)

// decide returns the action that a key needs. The first matching case wins.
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
	case k.holds == holdsOlder, k.cause == byKernel && k.waits: // The kernel has only evicted what preceded the entry.
		return verdictWrite
	case k.cause == byKernel:
		return verdictEvict
	case k.policy == FateSpread:
		return verdictStamp
	case k.policy == FateUndo:
		return verdictUndo
	case k.waits: // The policy lets the local change stay, but a newer entry has yet to be written to the kernel map.
		return verdictWrite
	}
	return verdictInSync
}
