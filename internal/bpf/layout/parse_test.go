package layout

import (
	"strings"
	"testing"
	"time"
)

var rateAndMark = Layout{Kind: Struct, Bytes: 8, Fields: []Field{
	{Name: "rate", Layout: Layout{Kind: Int, Bytes: 4}}, {Name: "mark", Offset: 32, Layout: Layout{Kind: Int, Bytes: 4}}}}

// repeatedTerms has the forms of a field with its separator.
var repeatedTerms = map[string]string{"commas": "rate=1,", "blanks": "rate=1 ", "quotes": `"rate":1,`}

// In quadratic time, these texts take hours.
func TestParseLongText(t *testing.T) {
	for name, term := range repeatedTerms {
		b, err := rateAndMark.Parse(strings.Repeat(term, 1<<20/len(term)) + "mark=2")
		if err != nil || rateAndMark.Format(b) != "{rate: 1, mark: 2}" {
			t.Errorf("%s: %x, %v", name, b, err)
		}
	}
}

func TestParseQuotedTerms(t *testing.T) {
	for _, text := range []string{`"rate=1,mark=2"`, `"rate=1","mark=2"`, `"rate" = 1, "mark": 2`} {
		if b, err := rateAndMark.Parse(text); err != nil || rateAndMark.Format(b) != "{rate: 1, mark: 2}" {
			t.Errorf("%s: %x, %v", text, b, err)
		}
	}
	_, err := rateAndMark.Parse(strings.Repeat(`"rate=1",`, maxQuotedTerms) + `"mark=2"`)
	if err == nil || !strings.Contains(err.Error(), "leave the quotes out") {
		t.Errorf("too many terms in quotes: %v", err)
	}
}

// BenchmarkParseLongText reports the time for each byte of a long text, as a multiple of that for a
// text of a sixteenth. Linear time gives 1, and quadratic time 16.
func BenchmarkParseLongText(b *testing.B) {
	for name, term := range repeatedTerms {
		b.Run(name, func(b *testing.B) {
			took := func(terms int) time.Duration {
				text := strings.Repeat(term, terms) + "mark=2"
				began := time.Now()
				if _, err := rateAndMark.Parse(text); err != nil {
					b.Fatal(err)
				}
				return time.Since(began)
			}
			var short, long time.Duration
			for b.Loop() {
				for range 16 {
					short += took(500)
				}
				long += took(16 * 500)
			}
			b.ReportMetric(float64(long)/float64(short), "long/short")
		})
	}
}
