package layout

import (
	"fmt"
	"testing"
)

// A dump prints millions of structs, so their members must cost no allocations.
func TestFormatAllocatesAlikeForAllMembers(t *testing.T) {
	allocations := func(members int) float64 {
		l := Layout{Kind: Struct, Bytes: 4 * members}
		for i := range members {
			l.Fields = append(l.Fields, Field{Name: fmt.Sprint("src_mark", i), Offset: 32 * i, Layout: Layout{Kind: Int, Bytes: 4}})
		}
		b := make([]byte, l.Bytes)
		return testing.AllocsPerRun(10, func() { l.Format(b) })
	}
	if few, many := allocations(4), allocations(12); many > few {
		t.Errorf("%v allocations for four members, and %v for twelve", few, many)
	}
}
