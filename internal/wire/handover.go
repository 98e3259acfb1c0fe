package wire

const (
	maxHandoverFaults = 32
	maxRoleBytes      = 16
)

// HandoverStep is the action that an AskHandover requests. A member refuses a step that it does not
// know.
type HandoverStep uint8

// These are the steps of a handover. The member that gives up the active role requests all steps
// except HandoverAwait. The steps from HandoverCheck to HandoverUndo continue after the answer, for
// as long as HandoverState.Busy is set.
const (
	HandoverPoll   HandoverStep = iota + 1 // The receiver only reports its state.
	HandoverAwait                          // This is like HandoverPoll, but the sender is the member that takes over.
	HandoverCheck                          // The receiver checks whether it could take over the listed maps.
	HandoverFill                           // The receiver fills its kernel maps, and becomes the member that takes over.
	HandoverRefill                         // This is like HandoverFill, but a receiver that has already taken over stays as it is.
	HandoverUndo                           // A receiver that is taking over returns to standby.
	HandoverNotify                         // The sender's role has changed, so the receiver should query the sender's Roster.
)

// HandoverAsk is the body of an AskHandover.
type HandoverAsk struct {
	Step HandoverStep
	Maps []string // Maps lists the maps for HandoverCheck.
}

// Encode returns the body of the query.
func (a HandoverAsk) Encode() []byte {
	w := newBody(2, 64)
	w.number(int(a.Step))
	w.texts(a.Maps)
	return w.body()
}

// DecodeHandoverAsk is the reverse of HandoverAsk.Encode.
func DecodeHandoverAsk(body []byte) (HandoverAsk, error) {
	return readBody(body, 2, func(r *reader, a *HandoverAsk) {
		a.Step = HandoverStep(r.number(255))
		r.list(MaxMaps, func() { a.Maps = append(a.Maps, r.name(MaxMapNameBytes)) })
	})
}

// HandoverState answers an AskHandover.
type HandoverState struct {
	Role string // Role is RoleActive if any map is active, else RoleStandby.
	To   string // To is the member to which the answering member hands over, or is about to.
	From string // From is the member that hands over to the answering member.

	// The remaining fields describe the latest step that continues in the background after its answer.
	Busy    bool
	Written int      // Written counts the elements that the step wrote to kernel maps.
	Faults  []string // Faults says why the step failed.
}

// Encode returns the body of an answer.
func (s HandoverState) Encode() []byte {
	w := newBody(6, 256)
	w.text(s.Role)
	w.text(s.To)
	w.text(s.From)
	w.flag(s.Busy)
	w.number(min(s.Written, MaxRoom))
	faults := s.Faults[:min(len(s.Faults), maxHandoverFaults)]
	w.array(len(faults))
	for _, fault := range faults {
		w.text(fault[:min(len(fault), maxReasonBytes)])
	}
	return w.body()
}

// DecodeHandoverState is the reverse of HandoverState.Encode. The returned strings are safe to print.
func DecodeHandoverState(body []byte) (HandoverState, error) {
	return readBody(body, 6, func(r *reader, s *HandoverState) {
		s.Role, s.To, s.From = r.name(maxRoleBytes), Readable(r.text(MaxNodeBytes)), Readable(r.text(MaxNodeBytes))
		s.Busy, s.Written = r.flag(), r.number(MaxRoom)
		r.list(maxHandoverFaults, func() { s.Faults = append(s.Faults, Readable(r.text(maxReasonBytes))) })
	})
}
