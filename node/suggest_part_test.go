package node

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node/schema"
)

// TestSuggestPart: of a large map, only a part is compared with the others, and suggest says so.
func TestSuggestPart(t *testing.T) {
	for elements, says := range map[int]bool{schema.MostRead / 2: false, 4 * schema.MostRead: true} {
		kernel := fake.NewKernel(nil)
		m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16})
		m.SetUses(code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true})
		kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/other"})
		for i := range uint64(elements) {
			if err := m.Write(binary.NativeEndian.AppendUint64(nil, i), make([]byte, 16), 0); err != nil {
				t.Fatal(err)
			}
		}
		all, err := Suggest(t.Context(), kernel, []string{"/sys/fs/bpf/nat/"}, "", time.Millisecond)
		if err != nil {
			t.Fatal(err)
		}
		if questions := strings.Join(all[0].Questions, "\n"); strings.Contains(questions, "only its first 512 elements") != says {
			t.Errorf("%d elements: %s", elements, questions)
		}
	}
}

// TestTwinOfGlobals: the global variables of two programs have other places, also if their names differ in the version of
// IP only.
func TestTwinOfGlobals(t *testing.T) {
	shape := mapwatch.Shape{KeyBytes: 4, ValueBytes: 28, Type: mapwatch.TypeArray}
	four, six := studiedMap("nat4.bss", shape, nil), studiedMap("nat6.bss", shape, nil)
	four.Globals, six.Globals = true, true
	of, p := four.propose(), six.propose()
	of.Shared, of.Fields = true, "value[0:16]: local"
	if p.twin(&of, &six.seen, &four.seen, nil); p.Shared {
		t.Errorf("%s is shared with fields %s: %s", p.Name, p.Fields, p.Why)
	}
}
