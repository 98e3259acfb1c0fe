package hostmap

import (
	"hash/maphash"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/maptest"
)

// dueLevelling returns a map of three CPUs, of which the last has inserted "written.". The agent has
// read that value, and the returned writes are about to copy it to the other CPUs.
func dueLevelling(t *testing.T) (*fake.Map, Map, []mapwatch.Op) {
	kernel := fake.NewKernel(nil)
	kernel.SetCPUs(3)
	program := kernel.AddMap(mapwatch.Shape{Target: pin, Type: mapwatch.TypePerCPUHash})
	if err := program.Write(key, []byte("written."), 2); err != nil {
		t.Fatal(err)
	}
	_, _, m := open(t, kernel, option.MapOptions{PerCPU: option.PerCPUAny})
	rules := reconcile.New(m.Shape(), policy.Options{PerCPU: true, AnyCPU: true}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	m.Instruct(rules)

	const second = int64(time.Second)
	rules.Scanned(rules.BeginScan(second, nil, false), key, []byte("written."), 1, false, second, second)
	cpus, err := m.Contents(key)
	if err != nil {
		t.Fatal(err)
	}
	for _, due := range rules.DueLookups(1, 2*second) {
		maptest.LookedUp(rules, due, 2*second, cpus...)
	}
	rules.Settle(3*second, 3*second, func(boot int64) int64 { return boot })
	ready, _ := rules.Ready(1)
	if len(ready.Write) != 1 {
		t.Fatalf("%d writes are due", len(ready.Write))
	}
	return program, m, ready.Write
}

func TestLevellingSparesNewerWrites(t *testing.T) {
	program, m, writes := dueLevelling(t)
	if err := program.Write(key, []byte("changed."), 2); err != nil {
		t.Fatal(err)
	}
	m.Apply(writes)
	if got := program.Content()[string(key)]; got != "written.written.changed." || writes[0].Err != nil {
		t.Errorf("the CPUs have %q, and the error is %v", got, writes[0].Err)
	}
}

func TestLevellingRestoresNoDeletedElement(t *testing.T) {
	program, m, writes := dueLevelling(t)
	if err := program.Remove(key, 2); err != nil {
		t.Fatal(err)
	}
	m.Apply(writes)
	if program.Len() != 0 || writes[0].Err != nil {
		t.Errorf("the map has %q, and the error is %v", program.Content(), writes[0].Err)
	}
}

func TestCheckPerCPUNamesTheProfile(t *testing.T) {
	err := CheckPerCPU(option.MapOptions{Profile: "bpftrace", PerCPU: option.PerCPUSum}, mapwatch.Shape{Type: mapwatch.TypeHash})
	if err == nil || !strings.Contains(err.Error(), "write count() or sum()") {
		t.Errorf("the error is %v", err)
	}
}
