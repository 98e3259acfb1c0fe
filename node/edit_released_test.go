package node_test

import (
	"encoding/binary"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// The host that loads a release's dump differs in these from the host that made it.
const (
	longerUptime  = time.Hour
	otherLoopback = 7 // The interface lo has this index.
)

// onAnotherHost prepares openReleased for a Node without state.
func onAnotherHost(c *node.Config, _ *fake.Kernel, _ map[string]*fake.Map) {
	c.StateDir = ""
	dumping := c.Host
	c.Host = func(all bool) (node.HostFacts, error) {
		facts, err := dumping(all)
		facts.Monotonic += longerUptime
		facts.Interfaces = map[string]int{"lo": otherLoopback}
		return facts, err
	}
}

// linesOfMap returns the lines of a dump about one map, as the release has printed them.
func linesOfMap(dump, mapName string) io.Reader {
	var text strings.Builder
	for line := range strings.Lines(dump) {
		if strings.HasPrefix(line, `{"map":"`+mapName+`"`) {
			text.WriteString(line)
		}
	}
	return strings.NewReader(text.String())
}

// loadDump loads one map from the dump.ndjson of a directory.
func loadDump(t *testing.T, n *nodetest.Member, name, mapName string) error {
	t.Helper()
	hasCounters := slices.ContainsFunc(n.Config().Maps, func(m node.MapConfig) bool {
		return m.Name == mapName && strings.Contains(m.Fields, "count")
	})
	lines := linesOfMap(releasedFile(t, name, "dump.ndjson"), mapName)
	report, err := n.Load(t.Context(), mapName, lines, node.LoadOptions{Counters: hasCounters})
	if report.Warnings != "" {
		t.Errorf("the load of map %s warns: %s", mapName, report.Warnings)
	}
	nodetest.Pass(10 * time.Second)
	return err
}

// lacksSharedForm reports whether an entry has translated fields in one host's form only, as in the dumps before 0.5.0.
func lacksSharedForm(name string, e node.Entry) bool {
	return e.Map == "flows" && !e.Deleted && e.SharedFields == "" && !strings.HasPrefix(name, "e4603e4")
}

// TestLoadReleasedDumps checks that the dump of each release restores its maps on another host, with their counters, times and
// interfaces. A dump that does not say what its times and interfaces mean is refused.
func TestLoadReleasedDumps(t *testing.T) {
	for _, name := range releasedNames(t) {
		dump := releasedDump(t, name)
		if len(dump) == 0 { // See TestMixedStates.
			continue
		}
		t.Run(name, func(t *testing.T) {
			openReleased(t, name, dump, onAnotherHost, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, _ string) {
				var want []node.Entry
				for mapName := range kernel {
					entries := entriesOfMap(dump, mapName)
					err := loadDump(t, n, name, mapName)
					if slices.ContainsFunc(entries, func(e node.Entry) bool { return lacksSharedForm(name, e) }) {
						wrote(t, "the dump has only one host's times and numbers")(node.WriteReport{}, err)
						continue
					}
					if err != nil {
						t.Errorf("load map %s: %v", mapName, err)
					}
					for _, e := range entries {
						want = append(want, translated(t, e))
					}
				}
				wantElements(t, kernel, want)
			})
		})
	}
}

// translated returns an entry of a release's dump as onAnotherHost has it. testdata/write-state.sh declares the fields.
func translated(t *testing.T, e node.Entry) node.Entry {
	t.Helper()
	if e.Map != "flows" || e.SharedFields == "" {
		return e
	}
	value, err := hex.DecodeString(e.Value)
	if err != nil {
		t.Fatal(err)
	}
	binary.LittleEndian.PutUint32(value[8:], otherLoopback)
	binary.LittleEndian.PutUint64(value[16:], binary.LittleEndian.Uint64(value[16:])+uint64(longerUptime))
	e.Value = hex.EncodeToString(value)
	return e
}

// TestLoadReleasedDumpsAsBytes checks that a dump which TestLoadReleasedDumps finds refused restores a map without fields.
func TestLoadReleasedDumpsAsBytes(t *testing.T) {
	for _, name := range releasedNames(t) {
		dump := releasedDump(t, name)
		if !slices.ContainsFunc(dump, func(e node.Entry) bool { return lacksSharedForm(name, e) }) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			openReleased(t, name, dump, func(c *node.Config, _ *fake.Kernel, _ map[string]*fake.Map) {
				c.StateDir = ""
				for i := range c.Maps {
					c.Maps[i].Fields = ""
				}
			}, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, _ string) {
				if err := loadDump(t, n, name, "flows"); err != nil {
					t.Fatal(err)
				}
				wantElements(t, kernel, entriesOfMap(dump, "flows"))
			})
		})
	}
}

// TestLoadReleasedFormats checks that the outputs of "dump -o typed" and "dump -o list" of a release restore their maps.
func TestLoadReleasedFormats(t *testing.T) {
	const listed = "0100000000000001" // A list has no values.
	for _, name := range []string{"fb2b8d9-killed", "fb2b8d9-stopped", "66d9c61-killed", "66d9c61-stopped"} {
		t.Run(name, func(t *testing.T) {
			dump := releasedDump(t, name)
			want := entriesOfMap(dump, "allowed")
			for i := range want {
				want[i].Value = listed
			}
			want = append(want, entriesOfMap(dump, "tenants")...)
			openReleased(t, name, dump, onAnotherHost, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, _ string) {
				load := func(mapName, file string, options node.LoadOptions) {
					t.Helper()
					_, err := n.Load(t.Context(), mapName, strings.NewReader(releasedFile(t, name, file)), options)
					if err != nil {
						t.Errorf("load %s: %v", file, err)
					}
				}
				load("tenants", "tenants.typed", node.LoadOptions{Counters: true})
				load("allowed", "allowed.list", node.LoadOptions{Value: "0x" + listed})
				nodetest.Pass(10 * time.Second)
				wantElements(t, kernel, want)
			})
		})
	}
}

// packedStruct returns a struct whose members follow each other without padding.
func packedStruct(name string, members ...layout.Field) layout.Layout {
	l := layout.Layout{Kind: layout.Struct, Type: name}
	for _, member := range members {
		member.Offset = 8 * l.Bytes
		l.Fields = append(l.Fields, member)
		l.Bytes += member.Layout.Bytes
	}
	return l
}

// TestLoadReleasedTypes checks that each release's dump of a map with types restores that map, also after its struct has changed.
// So does its dump of global variables, whose names no release before 0.8.0 has printed. testdata/write-dump.sh wrote the dumps.
func TestLoadReleasedTypes(t *testing.T) {
	u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
	key := packedStruct("struct key",
		layout.Field{Name: "addr", Layout: layout.Layout{Kind: layout.Int, Type: "__be32", Bytes: 4, Reversed: true}},
		layout.Field{Name: "port", Layout: layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}})
	key.Bytes = 8
	action := layout.Field{Name: "action", Layout: layout.Layout{Kind: layout.Enum, Bytes: 4, Names: []layout.Name{{Name: "PASS"}, {Name: "DROP", Value: 1}}}}
	offset := layout.Field{Name: "offset", Layout: layout.Layout{Kind: layout.Int, Bytes: 4, Signed: true}}
	name := layout.Field{Name: "name", Layout: layout.Layout{Kind: layout.Array, Bytes: 8, Count: 8, Element: &layout.Layout{Kind: layout.Char, Bytes: 1}}}
	limits := layout.Field{Name: "limits", Layout: layout.Layout{Kind: layout.Array, Bytes: 8, Count: 2, Element: &u32}}
	targets := []struct {
		what, mapName, mapType string
		key, value             layout.Layout
		want                   []node.Entry
	}{
		{"same struct", "rules", mapwatch.TypeHash, key, packedStruct("struct rule", action, offset, name, limits), []node.Entry{
			{Map: "rules", Key: "c000020101bb0000", Value: "01000000" + "feffffff" + "61222c2062000000" + "0a00000014000000"},
			{Map: "rules", Key: "c000020200350000", Value: "00000000" + "07000000" + "0000000000000000" + "0000000001000000"}}},
		{"changed struct", "rules", mapwatch.TypeHash, key, packedStruct("struct rule", name, layout.Field{Name: "zone", Layout: u32}, limits, offset, action), []node.Entry{
			{Map: "rules", Key: "c000020101bb0000", Value: "61222c2062000000" + "00000000" + "0a00000014000000" + "feffffff" + "01000000"},
			{Map: "rules", Key: "c000020200350000", Value: "0000000000000000" + "00000000" + "0000000001000000" + "07000000" + "00000000"}}},
		{"global variables", "globals", mapwatch.TypeArray, layout.Layout{}, packedStruct(".bss", layout.Field{Name: "level", Layout: u32}, layout.Field{Name: "mask", Layout: u32}), []node.Entry{
			{Map: "globals", Key: "00000000", Value: "03000000" + "ff000000"}}},
	}
	files, err := filepath.Glob("testdata/dumps/*.ndjson")
	if err != nil || len(files) < 9 {
		t.Fatalf("%d dumps (%v)", len(files), err)
	}
	for _, file := range files {
		dump, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, target := range targets {
			t.Run(filepath.Base(file)+"/"+target.what, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, nodetest.LAN)
					c, kernel, m := r.Prepare(0, mapwatch.Shape{Type: target.mapType, MaxEntries: len(target.want),
						KeyBytes: len(target.want[0].Key) / 2, ValueBytes: target.value.Bytes})
					c.Maps[0].Name = target.mapName
					m.SetLayouts(target.key, target.value)
					n := r.Start(c, kernel, m)
					nodetest.Pass(10 * time.Second)
					report, err := n.Load(t.Context(), target.mapName, linesOfMap(string(dump), target.mapName), node.LoadOptions{})
					if err != nil || report.Warnings != "" {
						t.Errorf("the load fails with %v, or warns: %s", err, report.Warnings)
					}
					wantElements(t, map[string]*fake.Map{target.mapName: m}, target.want)
				})
			})
		}
	}
}
