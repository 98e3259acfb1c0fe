package wire

const (
	maxSurveyText = 4096
	maxSuspects   = 256
	maxSettings   = 8
	maxSums       = 4096
)

// SurveyAsk is the body of an AskSurvey. It asks for the digest of one kernel map or, without Pin and Name, for
// what the member replicates. The member repeats it until the answer is not Busy.
type SurveyAsk struct {
	ID        uint64 // the same in each repetition
	Pin, Name string // of the map on the host that asks
}

// Encode returns the body of an ask.
func (a SurveyAsk) Encode() []byte {
	w := newBody(3, 128)
	w.uint(a.ID)
	w.text(a.Pin)
	w.text(a.Name)
	return w.body()
}

// DecodeSurveyAsk is the reverse of SurveyAsk.Encode. Its texts are safe to show.
func DecodeSurveyAsk(body []byte) (SurveyAsk, error) {
	return readBody(body, 3, func(r *reader, a *SurveyAsk) {
		a.ID, a.Pin, a.Name = r.uint(), r.surveyText(), r.surveyText()
	})
}

// Survey answers an AskSurvey.
type Survey struct {
	Busy bool // the member is still reading, and the rest is empty

	Shared   []string // the targets of the maps that it replicates
	Suspects []SuspectBytes
	Digest   KernelDigest
}

// SuspectBytes is bytes of a replicated map that seem to be valid on the member's host only.
type SuspectBytes struct {
	Map      string
	Evidence string
	Settings []string // each of these lines settles it
}

// KernelDigest describes the elements of a kernel map. Package audit defines the sums, which are part of the protocol.
type KernelDigest struct {
	Shape      string
	Elements   int
	Interfaces uint64
	Sums       []uint64
}

// Encode returns the body of an answer. It leaves out what exceeds the limits of the decoder.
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

// DecodeSurvey is the reverse of Survey.Encode. Its texts are safe to show.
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
