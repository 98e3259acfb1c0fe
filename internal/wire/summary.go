package wire

import (
	"math"
	"time"
)

const (
	// MaxSummaries bounds the summaries in one query or answer.
	MaxSummaries = 8192
	// MaxLinks limits how many comparisons with neighbours a Summary lists for one map.
	MaxLinks = 16
)

// Summary is what a member of a large cluster publishes about itself. Neighbours relay its bytes
// unchanged.
type Summary struct {
	State  State    // State has neither digests nor progress.
	Roster Roster   // Roster is the publisher's answer to a poll, without the departed members.
	Links  [][]Link // Links lists the publisher's comparisons with its neighbours, for each map in Roster.Holdings.Maps.
	Renew  bool     // Renew asks all members for new comparisons and a new Summary.
}

// Link says that a map was equal on the publisher and on another member, at most Age before the
// Summary.
type Link struct {
	Member uint64
	Age    time.Duration
}

// age writes a duration in milliseconds. It rounds up, so that a comparison never looks more recent
// than it is.
func (w *writer) age(d time.Duration) {
	w.number(int(min((max(d, 0)+time.Millisecond-1)/time.Millisecond, math.MaxInt32)))
}

func (r *reader) age() time.Duration {
	return time.Duration(r.number(math.MaxInt32)) * time.Millisecond
}

// Encode returns the Body of a RelayedSummary.
func (s Summary) Encode() []byte {
	w := newBody(3+optional(s.Renew), 512)
	w.blob(s.State.Encode(""))
	w.blob(s.Roster.Encode())
	w.array(len(s.Links))
	for _, links := range s.Links {
		w.array(len(links))
		for _, l := range links {
			w.array(2)
			w.uint(l.Member)
			w.age(l.Age)
		}
	}
	if s.Renew {
		w.flag(true)
	}
	return w.body()
}

// DecodeSummary is the reverse of Summary.Encode.
func DecodeSummary(body []byte) (Summary, error) {
	return readBody(body, 3, func(r *reader, s *Summary) {
		var d Decoder
		f, err := d.Open(r.blob(MaxFrameBytes))
		if err != nil || f.Kind != KindState {
			r.fail("summary without a state")
			return
		}
		d.reader.begin(f)
		s.State = decodeState(&d.reader)
		if err = d.reader.end(); err == nil {
			s.Roster, err = DecodeRoster(r.blob(MaxFrameBytes))
		}
		if err != nil {
			r.fail("summary: %v", err)
		}
		r.list(len(s.Roster.Holdings.Maps), func() {
			var links []Link
			r.list(MaxLinks, func() { r.record(2, func() { links = append(links, Link{r.uint(), r.age()}) }) })
			s.Links = append(s.Links, links)
		})
		if len(s.Links) != len(s.Roster.Holdings.Maps) {
			r.fail("links of %d maps in a summary of %d", len(s.Links), len(s.Roster.Holdings.Maps))
		}
		s.Renew = r.more() && r.flag()
	})
}

// SummaryID identifies one Summary of one instance of a member. The greater Version is newer.
type SummaryID struct{ Member, Version uint64 }

// SummariesAsk is the body of an AskSummaries.
type SummariesAsk struct {
	Stream bool        // Stream says that the query travels by TCP.
	After  uint64      // After is Summaries.Next of the previous answer, or 0.
	Have   []SummaryID // Have lists summaries that the answer can omit.
}

// Encode returns the body of the query.
func (a SummariesAsk) Encode() []byte {
	w := newBody(3, 16+16*len(a.Have))
	w.flag(a.Stream)
	w.uint(a.After)
	w.array(len(a.Have))
	for _, id := range a.Have {
		w.array(2)
		w.uint(id.Member)
		w.uint(id.Version)
	}
	return w.body()
}

// DecodeSummariesAsk is the reverse of SummariesAsk.Encode.
func DecodeSummariesAsk(body []byte) (SummariesAsk, error) {
	return readBody(body, 3, func(r *reader, a *SummariesAsk) {
		a.Stream, a.After = r.flag(), r.uint()
		r.list(MaxSummaries, func() { r.record(2, func() { a.Have = append(a.Have, SummaryID{r.uint(), r.uint()}) }) })
	})
}

// Summaries answers a SummariesAsk.
type Summaries struct {
	Next uint64
	List []RelayedSummary
}

// RelayedSummary is an encoded Summary that was at most Age old when the answer was made.
type RelayedSummary struct {
	SummaryID
	Age  time.Duration
	Body []byte
}

// Encode returns the body of the answer.
func (s Summaries) Encode() []byte {
	w := newBody(2, 16+320*len(s.List))
	w.uint(s.Next)
	w.array(len(s.List))
	for _, relayed := range s.List {
		w.array(4)
		w.uint(relayed.Member)
		w.uint(relayed.Version)
		w.age(relayed.Age)
		w.blob(relayed.Body)
	}
	return w.body()
}

// DecodeSummaries is the reverse of Summaries.Encode. The result refers to body.
func DecodeSummaries(body []byte) (Summaries, error) {
	return readBody(body, 2, func(r *reader, s *Summaries) {
		s.Next = r.uint()
		r.list(MaxSummaries, func() {
			r.record(4, func() {
				s.List = append(s.List, RelayedSummary{SummaryID{r.uint(), r.uint()}, r.age(), r.blob(MaxFrameBytes)})
			})
		})
	})
}
