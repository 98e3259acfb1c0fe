package edit

import (
	"bytes"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

func TestOmittedMemberIsNamedAndItsAdviceIsAccepted(t *testing.T) {
	u8 := layout.Layout{Kind: layout.Int, Bytes: 1}
	u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
	limit := layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "rate", Layout: u32}, {Name: "hits", Offset: 32, Layout: u32}}}
	rule := layout.Layout{Kind: layout.Struct, Bytes: 20, Fields: []layout.Field{
		{Name: "limit", Layout: limit}, {Name: "port", Offset: 64, Layout: u16},
		{Name: "drop", Offset: 80, Bits: 1, Layout: u8}, {Name: "log", Offset: 81, Bits: 1, Layout: u8},
		{Name: "mark", Offset: 88, Layout: layout.Layout{Kind: layout.Char, Bytes: 1}},
		{Name: "legs", Offset: 96, Layout: layout.Layout{Kind: layout.Array, Bytes: 8, Count: 2, Element: &pairs.Key}}}}
	counters := []schema.Counter{{At: 4, Bytes: 4}}
	parse := func(text string) []byte {
		b, err := rule.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	for _, c := range []struct {
		before, text, member, whole string
		setsCounters                bool
	}{
		{"drop=1", "log=1", "drop", "drop=1 log=1", false},
		{"log=1", "drop=1", "log", "drop=1 log=1", false},
		{"limit.rate=5 limit.hits=9", "log=1", "limit.rate", "limit.rate=5 log=1", false},
		{"limit.rate=5 limit.hits=9", "limit.hits=3", "limit.rate", "limit.rate=5 limit.hits=3", true},
		{"port=htons(443) mark='x'", "log=1", "port", "port=htons(443) mark='x' log=1", false},
		{"legs=[{a: 1}, {b: 2}]", "legs=[{a: 1}, {a: 3}]", "legs[1].b", "legs=[{a: 1}, {a: 3, b: 2}]", false},
	} {
		put := PartialValue{Layout: &rule, Counters: counters, SetsCounters: c.setsCounters, Given: keytext.Given(c.text, &rule), Value: keytext.Timed{Bytes: parse(c.text)}}
		subject, doubt := put.OmittedMember(parse(c.before), make([]byte, rule.Bytes))
		if subject != "the value omits value."+c.member {
			t.Fatalf("%s over %s: %q, want the member %s", c.text, c.before, subject, c.member)
		}
		advice := strings.Split(string(doubt), "'")[1]
		_, ofCounter := NamedCounter(counters, advice, parse(advice), &rule)
		isRefused := keytext.OfPorts(advice, &rule) != "" || (ofCounter != "" && !c.setsCounters)
		if isRefused || strings.Contains(advice, "padding") || !bytes.Equal(parse(advice), parse(c.whole)) {
			t.Errorf("%s over %s: the advice is %s, want an accepted form of %s", c.text, c.before, advice, c.whole)
		}
	}
}
