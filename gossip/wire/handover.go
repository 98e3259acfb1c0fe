package wire

const (
	maxHandoverFaults = 32
	maxRoleBytes      = 16
)

// HandoverStep says what an AskHandover asks for. A member refuses a step that it does not know.
type HandoverStep uint8

// Steps of a handover. The outgoing member asks for all but HandoverAwait. Those from HandoverCheck to HandoverUndo
// go on after the answer, while HandoverState.Busy.
const (
	HandoverPoll   HandoverStep = iota + 1 // only tell the state
	HandoverAwait                          // likewise; the asking member is incoming
	HandoverCheck                          // could you take over these maps?
	HandoverFill                           // fill your maps, and be the incoming member
	HandoverRefill                         // likewise, but stay as you are if you have taken over
	HandoverUndo                           // if you are the incoming member, go on standby
	HandoverNotify                         // the asking member has another role: query its Roster
)

// HandoverAsk is the body of an AskHandover.
type HandoverAsk struct {
	Step HandoverStep
	Maps []string // of HandoverCheck
}

// Encode returns the body of an ask.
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
	Role string // RoleActive if any map is active, else RoleStandby
	To   string // the member to which it hands over, or is about to
	From string // the member that hands over to it

	// Of the latest step that goes on after its answer.
	Busy    bool
	Written int      // elements that it wrote to kernel maps
	Faults  []string // why the step failed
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

// DecodeHandoverState is the reverse of HandoverState.Encode. Its texts are safe to show.
func DecodeHandoverState(body []byte) (HandoverState, error) {
	return readBody(body, 6, func(r *reader, s *HandoverState) {
		s.Role, s.To, s.From = r.name(maxRoleBytes), Readable(r.text(MaxNodeBytes)), Readable(r.text(MaxNodeBytes))
		s.Busy, s.Written = r.flag(), r.number(MaxRoom)
		r.list(maxHandoverFaults, func() { s.Faults = append(s.Faults, Readable(r.text(maxReasonBytes))) })
	})
}
