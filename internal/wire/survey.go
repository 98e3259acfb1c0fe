package wire

const (
	maxSurveyText = 4096
	maxSuspects   = 256
	maxSettings   = 8
	maxSums       = 4096
)

// SurveyAsk is the body of an AskSurvey, a remote audit. It requests the digest of one kernel map
// or, without Pin and Name, the list of maps that the receiver replicates. The sender repeats the
// query until the answer is not Busy.
type SurveyAsk struct {
	ID        uint64 // ID stays the same when the query is repeated.
	Pin, Name string // Pin and Name identify the map as it is known on the sender's host.
}

// Encode returns the body of the query.
func (a SurveyAsk) Encode() []byte {
	w := newBody(3, 128)
	w.uint(a.ID)
	w.text(a.Pin)
	w.text(a.Name)
	return w.body()
}

// DecodeSurveyAsk is the reverse of SurveyAsk.Encode. The returned strings are safe to print.
func DecodeSurveyAsk(body []byte) (SurveyAsk, error) {
	return readBody(body, 3, func(r *reader, a *SurveyAsk) {
		a.ID, a.Pin, a.Name = r.uint(), r.surveyText(), r.surveyText()
	})
}

// Survey is the result of a remote audit of a member's kernel maps, and answers an AskSurvey.
type Survey struct {
	Busy bool // The member is still reading its maps, and the other fields are empty.

	Shared   []string // Shared lists the targets, such as pin paths, of the maps that the member replicates.
	Suspects []SuspectBytes
	Digest   KernelDigest
}

// SuspectBytes describes bytes in a replicated map that seem to be valid only on the member's own host.
type SuspectBytes struct {
	Map      string
	Evidence string
	Settings []string // Settings lists alternative configuration lines, each of which resolves the suspicion.
}

// KernelDigest describes the elements of a kernel map. Package audit defines the sums, which are
// part of the protocol.
type KernelDigest struct {
	Shape      string
	Elements   int
	Interfaces uint64
	Sums       []uint64
}

// Encode returns the body of the answer. It truncates the lists and texts that would exceed the
// decoder's limits.
func (s Survey) Encode() []byte {
	w := newBody(7, 1024)
	w.flag(s.Busy)
	w.surveyTexts(s.Shared, MaxMaps)
	suspects := s.Suspects[:min(len(s.Suspects), maxSuspects)]
	w.array(len(suspects))
	for _, suspect := range suspects {
		w.array(3)
		w.surveyText(suspect.Map)
		w.surveyText(suspect.Evidence)
		w.surveyTexts(suspect.Settings, maxSettings)
	}
	w.surveyText(s.Digest.Shape)
	w.number(min(s.Digest.Elements, MaxRoom))
	w.uint(s.Digest.Interfaces)
	w.array(len(s.Digest.Sums))
	for _, sum := range s.Digest.Sums {
		w.uint(sum)
	}
	return w.body()
}

// DecodeSurvey is the reverse of Survey.Encode. The returned strings are safe to print.
func DecodeSurvey(body []byte) (Survey, error) {
	return readBody(body, 7, func(r *reader, s *Survey) {
		s.Busy = r.flag()
		r.list(MaxMaps, func() { s.Shared = append(s.Shared, r.surveyText()) })
		r.list(maxSuspects, func() {
			r.record(3, func() {
				suspect := SuspectBytes{Map: r.surveyText(), Evidence: r.surveyText()}
				r.list(maxSettings, func() { suspect.Settings = append(suspect.Settings, r.surveyText()) })
				s.Suspects = append(s.Suspects, suspect)
			})
		})
		s.Digest = KernelDigest{Shape: r.surveyText(), Elements: r.number(MaxRoom), Interfaces: r.uint()}
		r.list(maxSums, func() { s.Digest.Sums = append(s.Digest.Sums, r.uint()) })
	})
}

func (r *reader) surveyText() string  { return Readable(r.text(maxSurveyText)) }
func (w *writer) surveyText(s string) { w.text(s[:min(len(s), maxSurveyText)]) }

func (w *writer) surveyTexts(list []string, limit int) {
	list = list[:min(len(list), limit)]
	w.array(len(list))
	for _, s := range list {
		w.surveyText(s)
	}
}
