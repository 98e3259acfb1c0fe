package node_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// pinEnum pins a map of oldStruct whose member tenant is an enum with these names.
func (h *convertingHost) pinEnum(names ...string) {
	value := wideStruct(h.members...)
	tenant := &value.Fields[0].Layout
	tenant.Kind = layout.Enum
	for i, name := range names {
		tenant.Names = append(tenant.Names, layout.Name{Name: name, Value: int64(i)})
	}
	h.pinType(value)
}

// startPair returns two hosts that are in sync. prepare runs before each agent starts.
func startPair(t *testing.T, prepare func(*convertingHost)) (a, b *convertingHost) {
	r := nodetest.New(t, 1, nodetest.LAN)
	var hosts []*convertingHost
	for i := range 2 {
		h := prepareConverting(r, i, oldStruct)
		prepare(h)
		h.Up()
		hosts = append(hosts, h)
	}
	awaitGreen(t, hosts)
	return hosts[0], hosts[1]
}

// waysToReplace returns the ways in which an agent meets the map that pin creates.
func waysToReplace() map[string]func(h *convertingHost, pin func()) {
	return map[string]func(*convertingHost, func()){
		"running": func(_ *convertingHost, pin func()) { pin() },
		"restart": func(h *convertingHost, pin func()) {
			h.Down(false)
			pin()
			h.Up()
		},
		"reload": func(h *convertingHost, pin func()) {
			pin()
			h.Config.Maps = slices.Clone(h.Config.Maps)
			h.Config.Maps[0].Target = fmt.Sprint("id:", h.Map.Shape().ID)
			if err := h.Reload(h.t.Context(), h.Config); err != nil {
				h.t.Fatal(err)
			}
		},
	}
}

func manyNames(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("REASON_", i))
	}
	return names
}

func TestRenumberedEnumIsConverted(t *testing.T) {
	need.Long(t)
	for _, before := range []int{0, 300, 3000} { // An outline has no space for the most names.
		for way, replace := range waysToReplace() {
			t.Run(fmt.Sprint(way, before), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					old := append(manyNames(before), "PASS", "DROP")
					renumbered := append(manyNames(before), "UNSET", "PASS", "DROP")
					drop := uint64(before + 1)
					a, b := startPair(t, func(h *convertingHost) {
						countsHits(&h.Config)
						h.pinEnum(old...)
					})
					a.setTenant(1, drop)
					a.add(1, "hits", 5)
					nodetest.Pass(noticed)

					replace(a, func() { a.pinEnum(renumbered...) })
					nodetest.Pass(15 * time.Second)
					a.setTenant(2, drop+1)
					b.setTenant(3, drop)
					nodetest.Pass(time.Minute)
					wantColumn(t, "tenant", map[int]uint64{1: drop + 1, 2: drop + 1}, a)
					wantColumn(t, "tenant", map[int]uint64{1: drop, 3: drop}, b)

					replace(b, func() { b.pinEnum(renumbered...) })
					nodetest.Pass(15 * time.Second)
					awaitGreen(t, []*convertingHost{a, b})
					wantColumn(t, "tenant", map[int]uint64{1: drop + 1, 2: drop + 1, 3: drop + 1}, a, b)
					wantColumn(t, "hits", map[int]uint64{1: 5}, a, b)
				})
			})
		}
	}
}

func TestAppendedNameKeepsLayout(t *testing.T) {
	for _, before := range []int{0, 300} {
		synctest.Test(t, func(t *testing.T) {
			a, b := startPair(t, func(h *convertingHost) { h.pinEnum(append(manyNames(before), "PASS", "DROP", "ACTION_MAX")...) })
			a.pinEnum(append(manyNames(before), "PASS", "DROP", "LIMIT", "ACTION_MAX")...)
			awaitGreen(t, []*convertingHost{a, b})
			a.setTenant(1, 1)
			b.setTenant(2, 1)
			nodetest.Pass(noticed)
			wantColumn(t, "tenant", map[int]uint64{1: 1, 2: 1}, a, b)
		})
	}
}

// useType makes the next map of h one of this type, with the options that the type needs.
func (h *convertingHost) useType(mapType string) {
	h.shape = mapwatch.Shape{Type: mapType, MaxEntries: 1000}
	h.Config.Maps = slices.Clone(h.Config.Maps)
	h.Config.Maps[0].PerCPU = ""
	if h.shape.IsPerCPU() {
		h.shape.CPUs = 1
		h.Config.Maps[0].PerCPU = node.PerCPUSum
	}
}

func TestOtherMapType(t *testing.T) {
	need.Long(t)
	types := []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeArray, mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash, mapwatch.TypePerCPUArray}
	for i, from := range types {
		for j, to := range types {
			if from == to {
				continue
			}
			members := []string{oldStruct, grownStruct}[(i+j)%2]
			t.Run(from+" to "+to, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { rollType(t, from, to, members) })
			})
		}
	}
}

// rollType gives two hosts in turn a map of another type, while programs write and count on both.
func rollType(t *testing.T, from, to, members string) {
	a, b := startPair(t, func(h *convertingHost) {
		h.Config.Maps[0].Fields = "value.hits: count up"
		h.useType(from)
		h.pin(oldStruct)
	})
	change := func(h *convertingHost) {
		h.useType(to)
		h.pin(members)
		if err := h.Reload(t.Context(), h.Config); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(15 * time.Second)
	}
	a.setTenant(1, 10)
	a.setTenant(2, 20)
	a.write(3, map[string]uint64{"hits": 3}) // In an array, this element has no entry.
	a.setTenant(6, 60)
	nodetest.Pass(noticed)
	a.setTenant(6, 0) // In an array, this one has a tombstone.
	nodetest.Pass(noticed)
	b.add(1, "hits", 5)
	b.add(6, "hits", 6)
	nodetest.Pass(noticed)

	change(a)
	wantColumn(t, "tenant", map[int]uint64{1: 10, 2: 20}, a)
	wantColumn(t, "hits", map[int]uint64{1: 5, 3: 3, 6: 6}, a)
	a.add(1, "hits", 100)
	a.write(4, map[string]uint64{"tenant": 40, "hits": 4})
	b.add(3, "hits", 30)
	b.write(5, map[string]uint64{"hits": 50})
	if b.Map.Shape().IsArray() {
		b.setTenant(2, 0)
	} else {
		b.remove(2)
	}
	nodetest.Pass(time.Minute)

	change(b)
	awaitGreen(t, []*convertingHost{a, b})
	nodetest.Pass(time.Minute)
	wantColumn(t, "tenant", map[int]uint64{1: 10, 4: 40}, a, b)
	wantColumn(t, "hits", map[int]uint64{1: 105, 3: 33, 4: 4, 5: 50, 6: 6}, a, b)
}

// pinUntyped pins a map of oldStruct that has no BTF.
func (h *convertingHost) pinUntyped(mapType string) {
	h.ReplaceMap(mapwatch.Shape{Type: mapType, KeyBytes: 4, ValueBytes: 16, MaxEntries: 1000})
}

func TestOtherMapTypeWithoutBTF(t *testing.T) {
	for way, replace := range waysToReplace() {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startPair(t, func(h *convertingHost) { h.pinUntyped(mapwatch.TypeHash) })
				want := a.fill(0, 5)
				for _, h := range []*convertingHost{a, b} {
					replace(h, func() { h.pinUntyped(mapwatch.TypeLRUHash) })
					nodetest.Pass(15 * time.Second)
					wantColumn(t, "tenant", want, a, b)
				}
				awaitGreen(t, []*convertingHost{a, b})
			})
		})
	}
}

func TestReplacementWithoutTypesIsReported(t *testing.T) {
	for way, replace := range waysToReplace() {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, b := startPair(t, func(*convertingHost) {})
				a.setTenant(1, 10)
				nodetest.Pass(noticed)
				replace(a, func() { a.pinUntyped(mapwatch.TypeHash) })
				replace(b, func() { b.pin(oldStruct) })
				nodetest.Pass(15 * time.Second)
				wantColumn(t, "tenant", map[int]uint64{1: 10}, a, b)
				wantFinding(t, a.Member, status.CodeTypesLost, "has no types")
				wantFinding(t, b.Member, status.CodeTypesLost, "")
			})
		})
	}
}

// fill writes the keys [from, to), and returns their tenants.
func (h *convertingHost) fill(from, to int) map[int]uint64 {
	all := make(map[int]uint64)
	for key := from; key < to; key++ {
		all[key] = uint64(key + 1)
		h.setTenant(key, all[key])
		if key%10 == 0 {
			nodetest.Pass(noticed)
		}
	}
	nodetest.Pass(noticed)
	return all
}

// A small LRU map drops most entries from its store. That must delete nothing in a hash map. The first
// drops are collected before the rollback, and later ones wait for a member that is down.
func TestRollbackFromSmallLRUMap(t *testing.T) {
	need.Long(t)
	for name, size := range map[string]int{"converted": 1000, "refused": 10} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := startConverting(t, 1, 3)
				canary, down, unchanged := hosts[0], hosts[1], hosts[2]
				want := canary.fill(0, 100)
				for _, h := range hosts[:2] {
					h.shape = mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 20}
					h.upgrade(oldStruct)
				}
				nodetest.Pass(time.Minute)
				down.Down(true)
				canary.fill(500, 530)
				if entries := canary.entries(); entries >= 40 {
					t.Fatalf("the store of the LRU map has %d entries", entries)
				}
				canary.shape = mapwatch.Shape{MaxEntries: size}
				canary.upgrade(oldStruct)
				nodetest.Pass(time.Minute)
				got := unchanged.column("tenant")
				maps.DeleteFunc(got, func(key int, _ uint64) bool { return key >= 500 })
				if !maps.Equal(got, want) {
					t.Errorf("%d of %d entries are left", len(got), len(want))
				}
			})
		})
	}
}

// entries returns how many entries the agent's store has.
func (h *convertingHost) entries() int {
	s, err := h.Status(h.t.Context())
	if err != nil {
		h.t.Fatal(err)
	}
	return s.Maps[0].Entries
}

func TestEntriesDoNotFitOtherMapType(t *testing.T) {
	for _, c := range []struct {
		from, to mapwatch.Shape
		want     string
	}{
		{mapwatch.Shape{}, mapwatch.Shape{Type: mapwatch.TypeArray, MaxEntries: 29}, "no index of the new array"},
		{mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 25}, mapwatch.Shape{MaxEntries: 25}, "has space for 25"},
		{mapwatch.Shape{}, mapwatch.Shape{Type: mapwatch.TypeLPMTrie}, "is of type lpm_trie now"},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, _ := startPair(t, func(h *convertingHost) {
				h.shape = c.from
				h.pin(oldStruct)
			})
			a.fill(0, 30)
			a.shape = c.to
			a.upgrade(oldStruct)
			s, err := a.Status(t.Context())
			if text := fmt.Sprint(s.Findings); err != nil || !strings.Contains(text, c.want) || a.entries() > 0 {
				t.Errorf("%d entries, %v, want none and %q in %s", a.entries(), err, c.want, text)
			}
		})
	}
}

// The hex of a saved dump has the old numbers, although its sizes and members fit the new map.
func TestSavedDumpOfRenumberedEnum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := startPair(t, func(h *convertingHost) { h.pinEnum("PASS", "LOG", "DROP") })
		a.setTenant(1, 1)
		a.setTenant(2, 2)
		nodetest.Pass(noticed)
		a.pinEnum("UNSET", "DROP", "PASS")
		nodetest.Pass(15 * time.Second)
		dump := string(a.Disk.Files()[dumpFile])
		wrote(t, "correct value_text")(a.Load(t.Context(), "flows", strings.NewReader(dump), node.LoadOptions{}))
		corrected := strings.ReplaceAll(dump, "LOG", "PASS")
		wrote(t, "added=2")(a.Load(t.Context(), "flows", strings.NewReader(corrected), node.LoadOptions{}))
		nodetest.Pass(noticed)
		wantColumn(t, "tenant", map[int]uint64{1: 2, 2: 1}, a)
	})
}
