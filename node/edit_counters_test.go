package node_test

import (
	"encoding/hex"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// editCounting runs f with two hosts whose maps have countedFields, once for each type of map. Each
// host has counted one packet in element 1, whose other field is 7.
func editCounting(t *testing.T, f func(t *testing.T, a, b *nodetest.Host)) {
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeArray, mapwatch.TypePerCPUHash, mapwatch.TypePerCPUArray} {
		t.Run(mapType, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := prepareCounting(r, 0, mapType), prepareCounting(r, 1, mapType)
				a.Up()
				b.Up()
				nodetest.Pass(5 * time.Second)
				wrote(t, "added=1")(a.Put(t.Context(), "flows", keyText(1), countedText(0, 0, 7)))
				wantSums(t, 1, counted(0, 0, 7), a, b)
				count(t, a, 1)
				count(t, b, 1)
				wantSums(t, 1, counted(2, 3000, 7), a, b)
				f(t, a, b)
			})
		})
	}
}

func keyText(key int) string { return "0x" + hex.EncodeToString(countedKey(key)) }

func countedText(packets uint64, bytes, state uint32) string {
	return "0x" + hex.EncodeToString(counted(packets, bytes, state))
}

// wantSums checks the value that the hosts hold once all counts have been exchanged. A nil value
// stands for an absent element, or for zeros in an array.
func wantSums(t *testing.T, key int, want []byte, hosts ...*nodetest.Host) {
	t.Helper()
	nodetest.Pass(5 * time.Second)
	for _, l := range hosts {
		got := readCounted(l, key)
		if l.Map.Shape().IsArray() && string(got) == string(counted(0, 0, 0)) {
			got = nil
		}
		if string(got) != string(want) {
			t.Errorf("key %d: %s has %x, want %x", key, l.Config.Node, got, want)
		}
	}
}

func TestPutCountersReplacesTheSums(t *testing.T) {
	editCounting(t, func(t *testing.T, a, b *nodetest.Host) {
		wrote(t, "added=0 renewed=0 changed=1")(a.PutCounters(t.Context(), "flows", keyText(1), countedText(100, 0, 7)))
		wantSums(t, 1, counted(100, 0, 7), a, b)
		wrote(t, "added=0 renewed=1 changed=0")(b.PutCounters(t.Context(), "flows", keyText(1), countedText(100, 0, 7)))
		wantSums(t, 1, counted(100, 0, 7), a, b)
		count(t, a, 1)
		count(t, b, 1)
		wantSums(t, 1, counted(102, 3000, 7), a, b)

		// In an array, these elements have counters and no entry.
		wrote(t, "changed=1 deleted=0")(b.PutCounters(t.Context(), "flows", keyText(1), countedText(5, 6, 0)))
		wrote(t, "added=1")(b.PutCounters(t.Context(), "flows", keyText(2), countedText(8, 9, 0)))
		wantSums(t, 1, counted(5, 6, 0), a, b)
		wantSums(t, 2, counted(8, 9, 0), a, b)
	})
}

// TestPutCountersAfterUnnoticedCounts checks that the numbers also replace counts that no agent has
// read yet.
func TestPutCountersAfterUnnoticedCounts(t *testing.T) {
	editCounting(t, func(t *testing.T, a, b *nodetest.Host) {
		count(t, a, 1)
		count(t, b, 1)
		wrote(t, "changed=1")(a.PutCounters(t.Context(), "flows", keyText(1), countedText(0, 0, 7)))
		wantSums(t, 1, counted(0, 0, 7), a, b)
	})
}

func TestPutCountersOnStandby(t *testing.T) {
	editPair(t, "takeover", mapwatch.Shape{}, node.MapOptions{Fields: "value[0:8]: count", Apply: node.ApplyTakeover}, func(t *testing.T, a, b *nodetest.Member) {
		wrote(t, "added=1")(b.PutCounters(t.Context(), "flows", hexNumber(1), hexNumber(5)))
		for _, n := range []*nodetest.Member{a, b} {
			if _, err := n.SetRole(t.Context(), node.RoleActive); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(5 * time.Second)
			if value, _ := n.Map.Get(nodetest.Number(1)); string(value) != string(nodetest.Number(5)) {
				t.Errorf("%s has %x", n.Name, value)
			}
		}
	})
}

func TestWriteRefusesCounter(t *testing.T) {
	editCounting(t, func(t *testing.T, a, b *nodetest.Host) {
		const want = "the number 9 for the counter value[8:12]: a write leaves count fields alone: add --counters"
		wrote(t, want)(a.Put(t.Context(), "flows", keyText(1), countedText(0, 9, 8)))
		wrote(t, want)(a.Load(t.Context(), "flows", bpftoolDump(counted(0, 9, 6)), node.LoadOptions{}))
		wrote(t, "add --counters")(a.Put(t.Context(), "flows", keyText(1), countedText(0, 0, 0)))
		wrote(t, "add --counters")(a.Load(t.Context(), "flows", strings.NewReader(jsonDump(t, a.Member)), node.LoadOptions{}))
		wantSums(t, 1, counted(2, 3000, 7), a, b)

		r, err := a.Put(node.Lenient(t.Context()), "flows", keyText(1), countedText(0, 9, 8))
		if err != nil || !strings.Contains(r.Warnings, want) {
			t.Errorf("lenient put: %+v, %v", r, err)
		}
		wantSums(t, 1, counted(2, 3000, 8), a, b)
		for _, plain := range []string{countedText(0, 0, 5), countedText(2, 3000, 6)} {
			if r, err := a.Put(t.Context(), "flows", keyText(1), plain); err != nil || r.Warnings != "" {
				t.Errorf("put of %s: %+v, %v", plain, r, err)
			}
		}
		wantSums(t, 1, counted(2, 3000, 6), a, b)
	})
}

// bpftoolDump returns the output of 'bpftool -j map dump' for element 1, with a value for each CPU.
func bpftoolDump(values ...[]byte) *strings.Reader {
	array := func(b []byte) string {
		return `["` + strings.ReplaceAll(fmt.Sprintf("% #x", b), " ", `","`) + `"]`
	}
	var cpus []string
	for cpu, value := range values {
		cpus = append(cpus, fmt.Sprintf(`{"cpu":%d,"value":%s}`, cpu, array(value)))
	}
	return strings.NewReader(fmt.Sprintf(`[{"key":%s,"values":[%s]}]`, array(countedKey(1)), strings.Join(cpus, ",")))
}

func TestLoadCountersAddsUpCPUs(t *testing.T) {
	editCounting(t, func(t *testing.T, a, b *nodetest.Host) {
		wrote(t, "changed=1")(a.Load(t.Context(), "flows", bpftoolDump(counted(1, 10, 7), counted(2, 20, 7), counted(4, 40, 7)), node.LoadOptions{Counters: true}))
		wantSums(t, 1, counted(7, 70, 7), a, b)
	})
}

// Only the CPU that has inserted an element has its other fields, but each CPU may have counted.
func TestLoadTakesFieldsOfInsertingCPU(t *testing.T) {
	editCounting(t, func(t *testing.T, a, b *nodetest.Host) {
		dump := bpftoolDump(counted(1, 10, 0), counted(2, 20, 9), counted(4, 40, 0))
		wrote(t, "changed=1")(a.Load(t.Context(), "flows", dump, node.LoadOptions{Counters: true}))
		wantSums(t, 1, counted(7, 70, 9), a, b)
	})
}

func TestLoadCountersRestoresOnce(t *testing.T) {
	editCounting(t, func(t *testing.T, a, b *nodetest.Host) {
		for key, value := range map[string]string{keyText(2): countedText(20, 21, 0), keyText(3): countedText(30, 31, 3)} {
			wrote(t, "added=1")(a.PutCounters(t.Context(), "flows", key, value))
		}
		nodetest.Pass(5 * time.Second)
		backup := jsonDump(t, b.Member)

		count(t, a, 1)
		count(t, b, 2)
		wrote(t, "deleted=1")(a.Delete(t.Context(), "flows", keyText(3)))
		for key, value := range map[string]string{keyText(4): countedText(40, 41, 0), keyText(5): countedText(50, 51, 5)} {
			wrote(t, "added=1")(a.PutCounters(t.Context(), "flows", key, value))
		}
		nodetest.Pass(5 * time.Second)
		load := func(l *nodetest.Host, dryRun bool) (node.WriteReport, error) {
			return l.Load(t.Context(), "flows", strings.NewReader(backup), node.LoadOptions{Counters: true, Replace: true, DryRun: dryRun})
		}
		want := "added=1 renewed=0 changed=2 deleted=2"
		if a.Map.Shape().IsArray() { // The deleted element has kept its counters.
			want = "added=0 renewed=0 changed=3 deleted=2"
		}
		wrote(t, want)(load(a, true))
		wantSums(t, 1, counted(3, 4500, 7), a, b)
		wantSums(t, 4, counted(40, 41, 0), a, b)

		wantBackup := func() {
			t.Helper()
			for key, value := range [][]byte{nil, counted(2, 3000, 7), counted(20, 21, 0), counted(30, 31, 3), nil, nil} {
				wantSums(t, key, value, a, b)
			}
		}
		wrote(t, want)(load(a, false))
		wrote(t, want)(load(b, false)) // No message has arrived since the other host's load.
		wantBackup()
		wrote(t, "added=0 renewed=3 changed=0 deleted=0")(load(b, false))
		wantBackup()
	})
}

func TestRefusedListSetsNoCounters(t *testing.T) {
	editPair(t, "expire", mapwatch.Shape{}, node.MapOptions{Fields: "value[0:8]: count", Expire: time.Hour}, func(t *testing.T, a, _ *nodetest.Member) {
		wrote(t, "added=1")(a.PutCounters(t.Context(), "flows", hexNumber(1), hexNumber(5)))
		wrote(t, "were renewed (1)")(a.Load(t.Context(), "flows", strings.NewReader(hexNumber(1)+"\nx\n"), node.LoadOptions{Value: hexNumber(9), Counters: true}))
		nodetest.Pass(5 * time.Second)
		if value, _ := a.Map.Get(nodetest.Number(1)); string(value) != string(nodetest.Number(5)) {
			t.Errorf("the counter is %x", value)
		}
	})
}

func TestCountersRefused(t *testing.T) {
	const fields = "value[0:4]: count"
	refused := func(t *testing.T, a *nodetest.Member, want string) {
		t.Helper()
		wrote(t, want)(a.PutCounters(t.Context(), "flows", hexNumber(1), hexNumber(1)))
		wrote(t, want)(a.Load(t.Context(), "flows", keyList(1, 1), node.LoadOptions{Value: hexNumber(1), Counters: true}))
		wantLenAfter(t, time.Second, 0, a)
	}
	for want, o := range map[string]node.MapOptions{
		"has no count fields": {Fields: "value[0:4]: local"},
		"'count since'":       {Fields: fields + " since value[4:8]"},
		"direction=send":      {Fields: fields, Direction: node.DirectionSend},
		"direction=receive":   {Fields: fields, Direction: node.DirectionReceive},
	} {
		editPair(t, want, mapwatch.Shape{}, o, func(t *testing.T, a, _ *nodetest.Member) { refused(t, a, want) })
	}
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		r.Prepare(0, mapwatch.Shape{}) // The seed never starts.
		c, kernel, m := r.Prepare(1, mapwatch.Shape{})
		c.Maps[0].Fields = fields
		a := r.Start(c, kernel, m)
		nodetest.Pass(2 * time.Second)
		refused(t, a, "cannot tell yet which counts")
	})
}
