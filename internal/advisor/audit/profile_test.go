package audit

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

// TestProfileLocal checks that a profile removes the question about the maps that it declares
// local, and about no others.
func TestProfileLocal(t *testing.T) {
	for name, questions := range map[string]int{"fc_v4_map": 0, "sessions": 1} {
		a := newAgent("")
		a.configured[0].Profile = "loxilb"
		a.flows.SetUses(use(code.Reads))
		a.AddMap(mapwatch.Shape{Target: dir + name}).SetUses(use(code.StoresOther), use(code.Reads))
		if list, err := a.audit(t); err != nil || len(list) != questions {
			t.Errorf("%s: %+v, %v", name, list, err)
		}
	}
}

// TestProfileClock checks for an obstacle if a field holds jiffies where the profile expects seconds.
func TestProfileClock(t *testing.T) {
	seconds := uint64(hosttest.Uptime / time.Second)
	for lifetime, obstacles := range map[uint64]int{seconds + 8000: 0, (1<<32 + 250*seconds) / 256: 1} {
		a := newAgent("")
		a.configured[0].Profile, a.configured[0].Fields = "cilium-dsr", "value[0:8]: time s"
		if err := a.flows.Write(make([]byte, 8), binary.NativeEndian.AppendUint64(nil, lifetime), 0); err != nil {
			t.Fatal(err)
		}
		if list, err := a.audit(t); err != nil || len(list.With(finding.Harmful)) != obstacles {
			t.Errorf("lifetime %d: %+v, %v", lifetime, list, err)
		}
	}
}

// TestUntranslatedNumber checks for a question if a value has two row numbers of one table, and
// only the first has a field.
func TestUntranslatedNumber(t *testing.T) {
	const number = ": number in " + dir + "servers by value\n"
	for second, want := range map[string]string{"": "value[4:8]" + number, "value[4:8]" + number: "", "value[4:8]: same": ""} {
		a := newAgent("")
		a.configured[0].Fields = "value[0:4]" + number + second
		lookup := func(at int) code.Use {
			return code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: code.Member{Map: a.flows.Shape().ID, At: at, Bytes: 4}}
		}
		a.AddMap(mapwatch.Shape{Target: dir + "servers", KeyBytes: 4}).SetUses(lookup(0), lookup(4), use(code.Sends))
		list, err := a.audit(t)
		got := ""
		for _, f := range list {
			got += f.Setting
		}
		if err != nil || got != strings.TrimSpace(want) {
			t.Errorf("with %q: %+v, %v", second, list, err)
		}
	}
}
