package node_test

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

const (
	renamedStruct = "customer hits port" // No conversion leads here from oldStruct.
	dumpFile      = "unconverted-flows.json"
)

// wantInService checks that the host serves the map, and what it says about roll-outs. Its finding
// about unconverted entries has the text, or does not exist if the text is empty.
func (h *convertingHost) wantInService(rollsOn bool, text string) {
	h.t.Helper()
	s, err := h.Status(h.t.Context())
	fit, why := finding.DemandFor([]string{"flows"}).MetBy(s)
	if err != nil || !s.Healthy || !s.Ready || !fit {
		h.t.Fatalf("%s is out of service: %q, %q, %v", h.Config.Node, s.Unhealthy, why, err)
	}
	if got, why := h.ReadyForRollout(h.t.Context()); got != rollsOn {
		h.t.Fatalf("%s says %v to a roll-out: %q", h.Config.Node, got, why)
	}
	found := strings.Join(s.Findings.OfCode(status.CodeUnconverted).Lines(), "\n")
	if !strings.Contains(found, text) || (text == "") != (found == "") {
		h.t.Fatalf("%s has the finding %q, want %q", h.Config.Node, found, text)
	}
}

// dumps returns the names of the dumps in the state directory.
func (h *convertingHost) dumps() []string {
	names := slices.Sorted(maps.Keys(h.Disk.Files()))
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "unconverted-") })
}

// loadDump loads a saved dump after an edit that renames the member tenant.
func (h *convertingHost) loadDump(file, tenant string, o node.LoadOptions) {
	h.t.Helper()
	dump := bytes.ReplaceAll(h.Disk.Files()[file], []byte("tenant"), []byte(tenant))
	if _, err := h.Load(h.t.Context(), "flows", bytes.NewReader(dump), o); err != nil {
		h.t.Fatalf("%v in\n%s", err, dump)
	}
	nodetest.Pass(noticed)
}

func TestRefusalSavesEntriesAndStopsRollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 2, countsHits)
		a, b := hosts[0], hosts[1]
		a.setTenant(1, 7)
		nodetest.Pass(noticed)
		a.add(1, "hits", 5)
		b.add(1, "hits", 6)
		nodetest.Pass(3 * noticed)
		a.upgrade(renamedStruct)
		wantColumn(t, "customer", nil, a)
		a.wantInService(false, dumpFile+" --counters'")

		// Neither a write, a restart nor time replaces the load.
		wrote(t, "added=1")(a.Put(t.Context(), "flows", "3", "customer=3"))
		a.Down(true)
		a.Up()
		nodetest.Pass(3 * a.Config.TombstoneMinAge)
		a.wantInService(false, "were not converted, because")
		b.wantInService(true, "")

		a.loadDump(dumpFile, "customer", node.LoadOptions{Counters: true})
		a.wantInService(true, "")

		// The next host gets the entries from the first, and keeps its own dump until somebody removes it.
		b.upgrade(renamedStruct)
		awaitGreen(t, hosts)
		wantColumn(t, "customer", map[int]uint64{1: 7, 3: 3}, a, b)
		wantColumn(t, "hits", map[int]uint64{1: 11}, a, b)
		b.wantInService(true, dumpFile)
		b.wantInService(true, "add --replace")
		if err := b.Disk.Mount().Remove(dumpFile); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(noticed)
		b.wantInService(true, "")
	})
}

func TestRefusalConvertsNoEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startConverting(t, 1, 1)[0]
		h.setTenant(1, 7)
		h.setTenant(2, 1<<32)
		nodetest.Pass(noticed)
		h.pinType(layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: "tenant", Layout: layout.Layout{Kind: layout.Int, Bytes: 4}}}})
		nodetest.Pass(noticed)
		if h.Map.Len() != 0 {
			t.Errorf("%d entries were converted", h.Map.Len())
		}
		h.wantInService(false, "value.tenant is a number which does not fit")
		h.Reconfigure(t, func(c *node.Config) { c.Maps[0].Convert = "off" })
		nodetest.Pass(noticed)
		h.wantInService(true, "")
	})
}

// Each kind of map that no conversion is for starts with the default, and with an explicit convert=on.
func TestUnconvertibleMapsStayInService(t *testing.T) {
	key := layout.Layout{Kind: layout.Int, Bytes: 4}
	for name, kind := range map[string]struct {
		options node.MapOptions
		shape   mapwatch.Shape
		types   func(value layout.Layout) (layout.Layout, layout.Layout)
		rollsOn bool
		text    string
	}{
		"no types": {text: "types (BTF)", types: func(layout.Layout) (k, v layout.Layout) { return k, v }},
		"globals": {text: "global variables", shape: mapwatch.Shape{Type: mapwatch.TypeArray, MaxEntries: 1},
			types: func(v layout.Layout) (layout.Layout, layout.Layout) { return layout.Layout{}, v }},
		"connections": {text: dumpFile, options: node.MapOptions{Deletes: node.DeletesNewest}, rollsOn: true,
			types: func(v layout.Layout) (layout.Layout, layout.Layout) { return key, v }},
	} {
		for _, convert := range []string{"", "on"} {
			t.Run(name+"/"+convert, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := prepareConverting(nodetest.New(t, 1, nodetest.LAN), 0, oldStruct)
					h.Config.Maps[0].MapOptions = kind.options
					h.Config.Maps[0].Convert = convert
					h.shape = kind.shape
					pin := func(members string) {
						h.pin(members)
						h.Map.SetLayouts(kind.types(wideStruct(h.members...)))
					}
					pin(oldStruct)
					h.Up()
					nodetest.Pass(noticed)
					h.setTenant(0, 7)
					nodetest.Pass(noticed)
					h.Down(false)
					pin(grownStruct)
					h.Up()
					nodetest.Pass(3 * noticed)
					wantColumn(t, "tenant", nil, h)
					h.wantInService(kind.rollsOn, kind.text)

					// The empty map leaves the dump alone, so a rollback can load it.
					pin(oldStruct)
					nodetest.Pass(3 * noticed)
					ctx := t.Context()
					if name == "globals" { // Their dump has only hex, which a load cannot check.
						ctx = node.Lenient(ctx)
					}
					wrote(t, "added=1")(h.Load(ctx, "flows", bytes.NewReader(h.Disk.Files()[dumpFile]), node.LoadOptions{}))
					nodetest.Pass(noticed)
					wantColumn(t, "tenant", map[int]uint64{0: 7}, h)
					h.wantInService(true, "")
				})
			})
		}
	}
}

func TestRefusalKeepsDumpThatNobodyHasLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startConverting(t, 1, 1)[0]
		h.setTenant(1, 7)
		nodetest.Pass(noticed)
		h.upgrade(renamedStruct)
		h.write(2, map[string]uint64{"customer": 8})
		nodetest.Pass(noticed)
		h.upgrade(oldStruct)
		h.wantInService(false, "unconverted-flows~2.json")
		h.loadDump("unconverted-flows~2.json", "tenant", node.LoadOptions{})
		h.wantInService(true, "unconverted-flows~2.json") // The agent does not know which file was loaded.
		if s, _ := h.Status(t.Context()); strings.Contains(strings.Join(s.Findings.Lines(), ""), "--replace") {
			t.Error("the status advises to replace the entries by one of two dumps")
		}
		wantColumn(t, "tenant", map[int]uint64{1: 7}, h)
		if newest := string(h.Disk.Files()[dumpFile]); !strings.Contains(newest, "customer") {
			t.Errorf("the newest dump has %s", newest)
		}

		// A dump that was loaded stays, too.
		h.upgrade(renamedStruct)
		if got := h.dumps(); len(got) != 3 {
			t.Errorf("the state directory has %q", got)
		}
	})
}

// Only a dump of the former layout stands for the entries that a member has refused to convert.
func TestOnlySavedDumpCompletesRefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := nodetest.New(t, 1, nodetest.LAN)
		a := prepareConverting(rig, 0, oldStruct)
		a.Up()
		a.setTenant(1, 7)
		nodetest.Pass(noticed)
		a.upgrade(renamedStruct)
		if _, err := a.Load(t.Context(), "flows", strings.NewReader("5\n"), node.LoadOptions{Value: "customer=5"}); err != nil {
			t.Fatal(err)
		}
		b := prepareConverting(rig, 1, renamedStruct)
		b.Up()
		nodetest.Pass(3 * noticed)
		a.wantInService(false, "were not converted")
		b.wantInService(false, "another member has not converted")

		dump := bytes.ReplaceAll(a.Disk.Files()[dumpFile], []byte("tenant"), []byte("customer"))
		if _, err := b.Load(t.Context(), "flows", bytes.NewReader(dump), node.LoadOptions{}); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * noticed)
		wantColumn(t, "customer", map[int]uint64{1: 7, 5: 5}, a, b)
		a.wantInService(true, dumpFile)
		b.wantInService(true, "")
	})
}

func TestDumpOutlastsFaults(t *testing.T) {
	for name, refuse := range map[string]func(h *convertingHost){
		"crash": func(h *convertingHost) {
			h.killAt("cannot be converted", func() { h.pin(renamedStruct) })
			h.Up()
		},
		"failing disk": func(h *convertingHost) {
			h.Disk.Fail(syscall.EIO, fakefs.Rename)
			h.upgrade(renamedStruct)
			nodetest.Pass(time.Minute)
			h.wantInService(false, "once the agent can save that file")
			h.Down(true)
			h.Disk.Fail(nil, fakefs.Rename)
			h.Up()
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := startConverting(t, 1, 1)[0]
				h.setTenant(1, 7)
				nodetest.Pass(noticed)
				refuse(h)
				nodetest.Pass(3 * noticed)
				h.wantInService(false, dumpFile)
				h.loadDump(dumpFile, "customer", node.LoadOptions{})
				wantColumn(t, "customer", map[int]uint64{1: 7}, h)
			})
		})
	}
}

func TestDumpKeepsTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := prepareConverting(nodetest.New(t, 1, nodetest.LAN), 0, "tenant until", declares("value.until: time"))
		h.Up()
		nodetest.Pass(noticed)
		wrote(t, "added=1")(h.Put(t.Context(), "flows", "1", "tenant=7 until=+1h"))
		nodetest.Pass(noticed)
		element, _ := h.Map.Get(countedKey(1))
		until := binary.NativeEndian.Uint64(element[8:])
		h.upgrade("port customer until")
		h.loadDump(dumpFile, "customer", node.LoadOptions{})
		wantColumn(t, "until", map[int]uint64{1: until}, h)
	})
}

func TestRefusedRollbackKeepsDeletes(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startConverting(t, 1, 2, mode)
		a := hosts[0]
		a.setTenant(1, 7)
		a.setTenant(2, 8)
		nodetest.Pass(noticed)
		a.upgrade(grownStruct)
		a.remove(1)
		a.setTenant(3, 9)
		nodetest.Pass(noticed)
		a.upgrade(renamedStruct)
		nodetest.Pass(3 * a.Config.TombstoneMinAge)
		a.upgrade(oldStruct)
		awaitGreen(t, hosts)
		wantColumn(t, "tenant", map[int]uint64{2: 8}, hosts...)
		a.wantInService(true, dumpFile)
	})
}

func TestFirstHostOfLayoutStopsRollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := startConverting(t, 1, 1)[0]
		old.setTenant(1, 7)
		nodetest.Pass(noticed)
		hosts := []*convertingHost{old}
		watch := func(d time.Duration) {
			t.Helper()
			for began := time.Now(); time.Since(began) < d; nodetest.Pass(50 * time.Millisecond) {
				for _, h := range hosts {
					if rollsOn, _ := h.ReadyForRollout(t.Context()); rollsOn && h.column("tenant")[1] != 7 {
						t.Fatalf("%s lets a roll-out go on without the entry", h.Config.Node)
					}
				}
			}
		}
		for i := 1; i <= 2; i++ {
			hosts = append(hosts, prepareConverting(old.Rig, i, grownStruct))
			hosts[i].Up()
			watch(noticed)
		}
		hosts[1].Down(true)
		hosts[1].Up()
		watch(noticed)
		hosts[1].wantInService(false, "only members with another layout")
		old.wantInService(true, "")

		// A new host with the old layout is filled as ever.
		if !old.MapStatus(t).LastOfLayout || hosts[1].MapStatus(t).LastOfLayout {
			t.Error("the old host is not the only one that is the last of its layout")
		}
		hosts = append(hosts, prepareConverting(old.Rig, 3, oldStruct))
		hosts[3].Up()
		watch(noticed)
		hosts[3].wantInService(true, "")

		old.pin(grownStruct)
		watch(2 * noticed)
		for _, h := range hosts {
			h.wantInService(true, "")
		}
	})
}

func TestNewClusterWaitsForNoLayout(t *testing.T) {
	for name, fill := range map[string]bool{"empty": false, "the later host has entries": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				join := func(c *node.Config) { c.Join = []string{"10.0.0.1:7946", "10.0.0.2:7946"} }
				hosts := []*convertingHost{prepareConverting(r, 0, oldStruct, join), prepareConverting(r, 1, grownStruct, join)}
				if fill {
					hosts[1].setTenant(1, 7)
				}
				for _, h := range hosts {
					h.Up()
					nodetest.Pass(time.Millisecond)
				}
				nodetest.Pass(3 * noticed)
				for _, h := range hosts {
					h.wantInService(true, "")
				}
			})
		})
	}
}

// While all layouts agree, the default collects a tombstone when convert=off does. The host is alone,
// because the exchange of watermarks would add a random delay.
func TestDefaultHoldsNoTombstone(t *testing.T) {
	lifetime := func(convert string) (d time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			h := startConverting(t, 1, 1, nodetest.Forgets, func(c *node.Config) { c.Maps[0].Convert = convert })[0]
			h.setTenant(1, 7)
			nodetest.Pass(noticed)
			h.remove(1)
			deleted := time.Now()
			for nodetest.Pass(noticed); h.MapStatus(t).Tombstones > 0; nodetest.Pass(time.Second) {
				if time.Since(deleted) > time.Hour {
					t.Fatal("the tombstone stays")
				}
			}
			d = time.Since(deleted)
		})
		return d
	}
	if on, off := lifetime(""), lifetime("off"); on != off {
		t.Errorf("a tombstone stays for %v, and with convert=off for %v", on, off)
	}
}

// The entries of a saved dump keep their versions, so that a late load undoes nothing.
func TestSavedDumpLosesToLaterChanges(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startConverting(t, 1, 2, mode)
		a, b := hosts[0], hosts[1]
		for key := 1; key <= 5; key++ {
			b.setTenant(key, 7)
		}
		nodetest.Pass(noticed)
		a.upgrade(renamedStruct)
		b.remove(1)
		b.setTenant(2, 8)
		nodetest.Pass(3 * a.Config.TombstoneMinAge)
		a.loadDump(dumpFile, "customer", node.LoadOptions{})
		a.remove(3)
		a.write(4, map[string]uint64{"customer": 9})
		nodetest.Pass(3 * a.Config.TombstoneMinAge)
		b.upgrade(renamedStruct)
		b.loadDump(dumpFile, "customer", node.LoadOptions{})
		awaitGreen(t, hosts)
		wantColumn(t, "customer", map[int]uint64{2: 8, 4: 9, 5: 7}, a, b)

		// A correction of the file counts, because nobody has changed that entry since.
		corrected := bytes.ReplaceAll(b.Disk.Files()[dumpFile], []byte("tenant"), []byte("port"))
		wrote(t, "changed=2")(b.Load(t.Context(), "flows", bytes.NewReader(corrected), node.LoadOptions{}))
	})
}

func TestSavedDumpSaysThatItKeepsSums(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startConverting(t, 1, 1, countsHits)[0]
		h.write(1, map[string]uint64{"tenant": 7, "hits": 5})
		nodetest.Pass(3 * noticed)
		h.upgrade(renamedStruct)
		h.loadDump(dumpFile, "customer", node.LoadOptions{Counters: true})
		h.add(1, "hits", 4)
		nodetest.Pass(3 * noticed)
		dump := bytes.ReplaceAll(h.Disk.Files()[dumpFile], []byte("tenant"), []byte("customer"))
		r, err := h.Load(t.Context(), "flows", bytes.NewReader(dump), node.LoadOptions{Counters: true})
		if err != nil || r.Outdated != 1 {
			t.Errorf("got %+v, %v", r, err)
		}
		wantColumn(t, "hits", map[int]uint64{1: 9}, h)
		h.loadDump(dumpFile, "customer", node.LoadOptions{Counters: true, Replace: true})
		wantColumn(t, "hits", map[int]uint64{1: 5}, h)
	})
}

// The hex of a dump without types may fit the new layout by its size alone.
func TestSavedDumpWithoutTypesIsDoubtful(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startConverting(t, 1, 1, func(c *node.Config) { c.Maps[0].Convert = "off" })[0]
		h.setTenant(1, 7)
		nodetest.Pass(noticed)
		h.Down(false)
		h.Config.Maps[0].Convert = ""
		h.pin("hits tenant")
		h.Up()
		nodetest.Pass(noticed)
		h.wantInService(false, "no types (BTF) of the former layout are saved")
		_, err := h.Load(t.Context(), "flows", bytes.NewReader(h.Disk.Files()[dumpFile]), node.LoadOptions{})
		if err == nil || !strings.Contains(err.Error(), "without types") {
			t.Errorf("got %v, want a refusal", err)
		}
	})
}
