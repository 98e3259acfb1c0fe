package wire

// Releases up to 54675af2 announce no Capabilities, and reject a Meta with another field. Their sets follow
// from the protocol and from the first letter of the BootID, which is hexadecimal in e4603e4 and 9fb8e93.
const (
	markGuests  = 'm' // 7e80a18
	markDrops   = 'n'
	markTickets = 'o' // 54675af2
	// markOptionalFields is the last mark. It says that the member accepts the field that announces all later
	// capabilities.
	markOptionalFields = 'p'
)

// ImpliedCapabilities returns what a member understands at least, by its protocol and its name in memberlist.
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

// KnowsGuests reports whether the member of that name has CapGuests. Membership needs the answer when it
// knows only the name.
func KnowsGuests(name string) bool { return ImpliedCapabilities(Protocol, name).Has(CapGuests) }
