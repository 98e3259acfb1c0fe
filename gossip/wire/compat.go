package wire

// Releases up to 54675af2 announce no Capabilities, and reject a Meta with an additional field. So
// their capabilities are derived from the protocol and from the first letter of the BootID, called
// the mark. In the releases e4603e4 and 9fb8e93, that letter is a hexadecimal digit.
const (
	markGuests  = 'm' // Release 7e80a18 uses this mark.
	markDrops   = 'n'
	markTickets = 'o' // Release 54675af2 uses this mark.
	// markOptionalFields is the last mark. It says that the member accepts the field that announces
	// all later capabilities.
	markOptionalFields = 'p'
)

// ImpliedCapabilities returns the capabilities that follow from a member's protocol and its name in
// memberlist. The member may announce more.
func ImpliedCapabilities(protocol int, name string) (c Capabilities) {
	if protocol != Protocol2 {
		c |= CapMapTypes
	}
	if len(name) <= BootIDBytes {
		return c
	}
	mark := name[len(name)-BootIDBytes]
	if mark >= markGuests {
		c |= CapGuests
	}
	if mark >= markDrops {
		c |= CapDrops | CapPast
	}
	if mark >= markTickets {
		c |= CapTickets | CapUnresolved
	}
	if mark >= markOptionalFields {
		c |= CapOptionalFields
	}
	return c
}

// KnowsGuests reports whether the named member has CapGuests, so that it admits members of the
// first release. It works from the name alone, because some callers know only the name, as when
// they send a packet.
func KnowsGuests(name string) bool { return ImpliedCapabilities(Protocol, name).Has(CapGuests) }
