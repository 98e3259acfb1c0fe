package node_test

import (
	"encoding/binary"
	"encoding/hex"
	"slices"
	"strings"
	"testing"
	"time"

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

// loadDump loads the lines about one map, as the release has printed them, from the dump.ndjson of a directory.
func loadDump(t *testing.T, n *nodetest.Member, name, mapName string) error {
	t.Helper()
	var text strings.Builder
	for line := range strings.Lines(releasedFile(t, name, "dump.ndjson")) {
		if strings.HasPrefix(line, `{"map":"`+mapName+`"`) {
			text.WriteString(line)
		}
	}
	hasCounters := slices.ContainsFunc(n.Config().Maps, func(m node.MapConfig) bool {
		return m.Name == mapName && strings.Contains(m.Fields, "count")
	})
	report, err := n.Load(t.Context(), mapName, strings.NewReader(text.String()), node.LoadOptions{Strict: true, Counters: hasCounters})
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
	for _, name := range []string{"fb2b8d9-killed", "fb2b8d9-stopped"} {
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
				load("tenants", "tenants.typed", node.LoadOptions{Strict: true, Counters: true})
				load("allowed", "allowed.list", node.LoadOptions{Strict: true, Value: "0x" + listed})
				nodetest.Pass(10 * time.Second)
				wantElements(t, kernel, want)
			})
		})
	}
}
