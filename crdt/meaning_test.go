package crdt_test

import (
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
)

// Releases have stored these numbers.
func TestMeaningsKeepTheirNumbers(t *testing.T) {
	write := crdt.Timestamp{Wall: 1000}
	preexisting := crdt.PreexistingAt(1000)
	tests := map[string]struct {
		time    crdt.Timestamp
		logical uint32
	}{
		"a renewal":                  {write.Renewal(), 2},
		"an undo":                    {write.AsUndo(), 0x0080_0000},
		"a recalled write":           {write.Recalled(), 0x0100_0002},
		"a pre-existing element":     {preexisting, 0x1000_0000},
		"its successor":              {preexisting.NextPreexisting(1), 0x1000_0100},
		"its delete by proxy":        {crdt.Version{Time: preexisting}.ByProxy().Time, 0x1000_0100},
		"the delete of a write":      {crdt.Version{Time: write}.ByProxy().Time, 1},
		"a use":                      {write.InUse(), 0x8000_0001},
		"a share":                    {write.InGeneration(7), 0x8000_0007},
		"a share that stays amended": {write.Amended().InGeneration(7), 0xc000_0007},
	}
	for name, test := range tests {
		if want := (crdt.Timestamp{Wall: 1000, Logical: test.logical}); test.time != want {
			t.Errorf("%s has the time %v, want %v", name, test.time, want)
		}
	}
	if member := (crdt.Entry{}).Drop().Version.Member; member != "~dropped" {
		t.Errorf("a drop names %q", member)
	}
}

func TestMeaningsExcludeEachOther(t *testing.T) {
	write := crdt.Timestamp{Wall: 1000}
	meanings := map[string]struct {
		time crdt.Timestamp
		is   func(crdt.Timestamp) bool
	}{
		"exact":        {write, crdt.Timestamp.IsExact},
		"undo":         {write.AsUndo(), crdt.Timestamp.IsUndo},
		"recalled":     {write.Recalled(), crdt.Timestamp.IsRecalled},
		"pre-existing": {crdt.PreexistingAt(1000), crdt.Timestamp.IsPreexisting},
		"in use":       {write.InUse(), crdt.Timestamp.IsInUse},
	}
	for name, meaning := range meanings {
		for otherName, other := range meanings {
			if got := meaning.is(other.time); got != (name == otherName) {
				t.Errorf("the predicate for %q returns %t for a time that means %q", name, got, otherName)
			}
		}
		if got := meaning.is(crdt.Found(1_700_000_000e9)); got != (name == "pre-existing") {
			t.Errorf("the predicate for %q returns %t for a found element", name, got)
		}
	}
}
