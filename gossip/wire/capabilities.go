package wire

// Capabilities is the set of protocol features that a member supports. A member announces its set
// in State. Until then, and for releases that announce none, ImpliedCapabilities gives the set.
// Unknown bits are ignored.
type Capabilities uint64

// The bits are part of the protocol: add a new one before capEnd.
const (
	// CapMapTypes says that the member speaks Protocol and not Protocol2: its messages name the
	// type of a map.
	CapMapTypes Capabilities = 1 << iota
	// CapGuests says that the member admits members of the first release, which speak Protocol2.
	CapGuests
	// CapDrops says that the member distinguishes a delete from a drop, which removes an old entry
	// of an LRU map from the stores and leaves its element in the kernel maps.
	CapDrops
	// CapPast says that the member answers queries for its forgotten members (AskPast), and accepts
	// a report that a dead member is not expected back (a Gone that is Dead and Removed).
	CapPast
	// CapTickets says that the member sends and accepts commands only with a ticket: a single-use
	// nonce from the receiver, which prevents replays.
	CapTickets
	// CapUnresolved says that the member accepts Missing.Unresolved, the count of entries that wait
	// for a missing table row which no host is known to use.
	CapUnresolved
	// CapOptionalFields says that the member skips unknown fields at the end of any message or record.
	CapOptionalFields
	// CapFoldedDigests says that the member accepts condensed bucket digests in a SyncStart.
	CapFoldedDigests
	capEnd

	// AllCapabilities is the set of this version.
	AllCapabilities = capEnd - 1
)

// Has reports whether the set includes all of want.
func (c Capabilities) Has(want Capabilities) bool { return c&want == want }
