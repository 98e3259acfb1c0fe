package wire

// Capabilities is the set of optional features that a member announces in State. Unknown bits are
// ignored.
type Capabilities uint64

// The bits are part of the protocol. The seven lowest ones are always set, because 0.8.0 reads them.
// Add a new one before capEnd.
const (
	// CapFoldedDigests says that the member accepts condensed bucket digests in a SyncStart.
	CapFoldedDigests Capabilities = 1 << (7 + iota)
	// CapEnumLayouts says that the member takes a renumbered enum for another layout.
	CapEnumLayouts
	capEnd

	// AllCapabilities is the set of this version.
	AllCapabilities = capEnd - 1
)

// Has reports whether the set includes all of want.
func (c Capabilities) Has(want Capabilities) bool { return c&want == want }
