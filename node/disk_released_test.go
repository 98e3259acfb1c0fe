package node_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// releasedStates holds a state directory for each way in which a released agent leaves one. The directories differ in the commits
// whose agents used them in turn, and in how the last agent ended. In each, dump.ndjson is that agent's last output of "dump
// --tombstones -o json". When you change what is stored, add a directory that the last release wrote, and never remove one.
// testdata/write-state.sh wrote those of 7e80a18 and later. Since fb2b8d9, it adds dumps in the other formats, and retired.ndjson,
// which is the last dump of a map that was then taken out of the configuration.
const releasedStates = "testdata/state"

// rebooted is a kernel that reports another boot ID.
type rebooted struct {
	*fake.Kernel
	boot string
}

func (k rebooted) Boot() string { return k.boot }

// openReleased runs a Node on a copy of a state directory, until check returns. The maps in its
// kernel are empty at first, unless prepare changes that.
func openReleased(t *testing.T, name string, dump []node.Entry, prepare func(*node.Config, *fake.Kernel, map[string]*fake.Map), check func(t *testing.T, n *nodetest.Member, maps map[string]*fake.Map, log string)) {
	t.Helper()
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(releasedStates, name))); err != nil {
		t.Fatal(err)
	}
	meta := metaOf(t, filepath.Join(releasedStates, name))
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, kernel, _ := r.Prepare(0, mapwatch.Shape{})
		var log bytes.Buffer
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		c.Node, c.Cluster, c.StateDir, c.Maps = "h1", "mapgossip", dir, nil
		newest := int64(0)
		inKernel := make(map[string]*fake.Map)
		savedIDs := make(map[uint32]bool)
		for _, m := range meta.Maps {
			savedIDs[m.ID] = true
		}
		for name, m := range meta.Maps {
			for _, mark := range m.Progress.Marks {
				newest = max(newest, mark.Seen, mark.Has)
			}
			if strings.HasSuffix(name, option.CountsSuffix) {
				continue
			}
			for _, e := range dump { // m has the size in shared form
				if e.Map == name && !e.Deleted {
					m.ValueBytes = len(e.Value) / 2
				}
			}
			target := "/sys/fs/bpf/" + name
			// With a saved ID, an empty map would be one of the agent's old maps, flushed or renamed.
			for inKernel[name] == nil || savedIDs[inKernel[name].Shape().ID] {
				inKernel[name] = kernel.AddMap(mapwatch.Shape{Target: target, Type: m.Type, KeyBytes: m.KeyBytes, ValueBytes: m.ValueBytes})
			}
			options := node.MapOptions{Fields: m.Configured, Types: m.Types}
			if name == "tenants" {
				options.Convert = "on"
				setStruct(inKernel[name], grownStruct)
			}
			c.Maps = append(c.Maps, node.MapConfig{Name: name, Target: target, MapOptions: options})
		}
		later := time.Until(time.Unix(0, newest).Add(time.Minute))
		c.Now = func() time.Time { return time.Now().Add(later) }
		if meta.Host != nil { // the same run of the kernel, so that times are those of the dump
			c.Kernel = rebooted{kernel, meta.Host.Boot}
			c.Host = func(bool) (node.HostFacts, error) {
				return node.HostFacts{Monotonic: c.Now().Sub(time.Unix(0, meta.Host.Booted)), Interfaces: map[string]int{"lo": 1}}, nil
			}
		}
		if prepare != nil {
			prepare(&c, kernel, inKernel)
		}
		n := r.Start(c, kernel, nil)
		nodetest.Pass(10 * time.Second)
		check(t, n, inKernel, log.String())
	})
}

// setStruct gives a map an integer key, and a value with these members of 8 bytes.
func setStruct(m *fake.Map, members string) {
	m.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, wideStruct(strings.Fields(members)...))
}

// metaOf reads the metadata of a state directory. It fails if today's agent would ignore any part.
func metaOf(t *testing.T, dir string) (kept node.StateMeta) {
	t.Helper()
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	opened, saved, err := state.Open(state.OS(copied), state.Identity{Node: "h1", Cluster: "mapgossip"}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	decoder := json.NewDecoder(bytes.NewReader(saved.Meta))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&kept); err != nil {
		t.Fatalf("a released agent saved this, and today's does not read all of it: %v\n%s", err, saved.Meta)
	}
	return kept
}

// releasedDump returns what the agent that wrote a directory said of its entries.
func releasedDump(t *testing.T, name string) []node.Entry {
	t.Helper()
	return parseDump(t, releasedFile(t, name, "dump.ndjson"))
}

// releasedFile returns the text of a file in a directory of releasedStates.
func releasedFile(t *testing.T, name, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(releasedStates, name, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func parseDump(t *testing.T, text string) (dump []node.Entry) {
	t.Helper()
	for line := range strings.Lines(text) {
		var e node.Entry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatal(err)
		}
		dump = append(dump, e)
	}
	return dump
}

// releasedNames returns the names of the directories in releasedStates.
func releasedNames(t *testing.T) (names []string) {
	t.Helper()
	dirs, err := os.ReadDir(releasedStates)
	if err != nil || len(dirs) < 20 {
		t.Fatalf("%d directories in %s (%v)", len(dirs), releasedStates, err)
	}
	for _, dir := range dirs {
		names = append(names, dir.Name())
	}
	return names
}

// versionOf formats everything that identifies the entry in one line of a dump.
func versionOf(e node.Entry) string {
	if e.Found || e.Time.Unix() == 0 { // the first release did not say when it found an entry
		e.Time = time.Time{}
	}
	return fmt.Sprintf("%q deleted=%v %s %s/%d", e.Value, e.Deleted, e.Node, e.Time.Format(time.RFC3339Nano), e.Logical)
}

// TestReleasedStates checks that what a released agent stored opens whole, with all versions and deletes, and fills the maps of a
// new kernel.
func TestReleasedStates(t *testing.T) {
	for _, name := range releasedNames(t) {
		t.Run(name, func(t *testing.T) {
			dump := releasedDump(t, name)
			openReleased(t, name, dump, nil, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, log string) {
				wantDump(t, n, kernel, dump)
				if t.Failed() {
					t.Log(log)
				}
			})
		})
	}
}

// wantDump checks that these maps have exactly the entries of a dump, with their versions, in the store and in the kernel.
func wantDump(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, dump []node.Entry) {
	t.Helper()
	got, want := make(map[string]string), make(map[string]string)
	for _, e := range dump {
		want[e.Map+" "+e.Key] = versionOf(e)
	}
	for name := range kernel {
		err := n.Entries(t.Context(), name, true, func(entries []node.Entry) error {
			for _, e := range entries {
				got[name+" "+e.Key] = versionOf(e)
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
	for _, d := range differences(got, want) {
		t.Error("the entry", d)
	}
	wantElements(t, kernel, dump)
}

// wantElements checks that these kernel maps have exactly the keys and values of a dump.
func wantElements(t *testing.T, kernel map[string]*fake.Map, dump []node.Entry) {
	t.Helper()
	got, want := make(map[string]string), make(map[string]string)
	for _, e := range dump {
		if !e.Deleted {
			want[e.Map+" "+e.Key] = e.Value
		}
	}
	for name, m := range kernel {
		for key, value := range m.Content() {
			got[fmt.Sprintf("%s %x", name, key)] = fmt.Sprintf("%x", value)
		}
	}
	for _, d := range differences(got, want) {
		t.Error("the element", d)
	}
}

func differences(got, want map[string]string) (all []string) {
	keys := maps.Clone(want)
	maps.Copy(keys, got)
	for key := range keys {
		if got[key] != want[key] {
			all = append(all, fmt.Sprintf("%s is %s, want %s", key, got[key], want[key]))
		}
	}
	return all
}

// TestReleasedRolesAndPorts checks that a state directory of 7e80a18 or later, opened with its original options, also restores
// each map's role, the ports in use and the missing member.
func TestReleasedRolesAndPorts(t *testing.T) {
	for name, inUse := range map[string]int{"7e80a18-killed": 2, "7e80a18-stopped": 3, "54675af-killed": 2, "54675af-stopped": 3,
		"8827b2b-killed": 2, "8827b2b-stopped": 3, "77fac33-killed": 2, "77fac33-stopped": 3, "f440f12-killed": 2, "f440f12-stopped": 3,
		"fb2b8d9-killed": 2, "fb2b8d9-stopped": 3, "66d9c61-killed": 2, "66d9c61-stopped": 3} {
		t.Run(name, func(t *testing.T) {
			var ports *fake.Map
			var want [][]byte
			openReleased(t, name, releasedDump(t, name), func(c *node.Config, kernel *fake.Kernel, _ map[string]*fake.Map) {
				ports = kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/ports", Type: "queue", ValueBytes: 4, MaxEntries: 64})
				for i := range 8 {
					port := []byte{byte(1 + i), 4, 0, 0}
					if err := ports.Push(port); err != nil {
						t.Fatal(err)
					}
					if i >= inUse {
						want = append(want, port)
					}
				}
				for i := range c.Maps {
					switch m := &c.Maps[i]; m.Name {
					case "conns", "spare":
						m.Apply = node.ApplyTakeover
					case "reverse":
						m.Free = "/sys/fs/bpf/ports=key[0:4]"
					}
				}
			}, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, log string) {
				status, err := n.Status(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				roles := make(map[string]node.Role)
				for _, m := range status.Maps {
					roles[m.Name] = m.Role
				}
				if roles["conns"] != node.RoleActive || roles["spare"] != node.RoleStandby || kernel["conns"].Len() != 1 || kernel["spare"].Len() != 0 {
					t.Errorf("the roles are %v; conns has %d elements, spare %d", roles, kernel["conns"].Len(), kernel["spare"].Len())
				}
				free := ports.Free()
				if slices.SortFunc(free, bytes.Compare); !slices.EqualFunc(free, want, bytes.Equal) {
					t.Errorf("the free ports are %x, want %x", free, want)
				}
				if !slices.ContainsFunc(status.Members, func(m node.Member) bool { return m.Node == "h2" && m.State == "dead" }) {
					t.Errorf("h2 is not missed: %+v", status.Members)
				}
				if t.Failed() {
					t.Log(log)
				}
			})
		})
	}
}

// TestReleasedCounts checks that a counter continues from the sum that a release stored. The sum is neither lost nor added twice.
func TestReleasedCounts(t *testing.T) {
	for name, stored := range map[string]uint64{"7e80a18-killed": 11, "7e80a18-stopped": 16, "54675af-killed": 11, "54675af-stopped": 16,
		"8827b2b-killed": 11, "8827b2b-stopped": 16, "77fac33-killed": 11, "77fac33-stopped": 16, "f440f12-killed": 11, "f440f12-stopped": 16,
		"fb2b8d9-killed": 11, "fb2b8d9-stopped": 16, "66d9c61-killed": 11, "66d9c61-stopped": 16} {
		t.Run(name, func(t *testing.T) {
			openReleased(t, name, releasedDump(t, name), nil, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, log string) {
				const more = 4
				flows, key := kernel["flows"], []byte{0x10, 1, 0, 0}
				value := []byte(flows.Content()[string(key)])
				binary.LittleEndian.PutUint64(value, binary.LittleEndian.Uint64(value)+more)
				if err := flows.Write(key, value, 0); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(10 * time.Second)
				entry, err := n.Entry(t.Context(), "flows", key)
				if err != nil {
					t.Fatal(err)
				}
				want := fmt.Sprintf("%x", binary.LittleEndian.AppendUint64(nil, stored+more))
				if !strings.HasPrefix(entry.Value, want) || !strings.HasPrefix(entry.Kernel.Value, want) {
					t.Errorf("the entry is %s and the element %s, want the counter %s\n%s", entry.Value, entry.Kernel.Value, want, log)
				}
			})
		})
	}
}

// TestReleasedResets checks that a 'count up' counter continues from the sum that a release stored
// after a reset. The counts that the reset has wiped stay away, and a further reset takes effect.
func TestReleasedResets(t *testing.T) {
	// testdata/write-state.sh lets a program reset the first counter, and an operator the second.
	const byProgram, byOperator = "\x10\x01\x00\x00", "\x20\x01\x00\x00"
	for name, stored := range map[string]map[string]uint64{
		"f440f12-killed":  {byProgram: 2 + 5 + 3, byOperator: 20 + 3},
		"f440f12-stopped": {byProgram: 2 + 5 + 3 + 2, byOperator: 4 + 1},
		"fb2b8d9-killed":  {byProgram: 2 + 5 + 3, byOperator: 20 + 3},
		"fb2b8d9-stopped": {byProgram: 2 + 5 + 3 + 2, byOperator: 4 + 1},
		"66d9c61-killed":  {byProgram: 2 + 5 + 3, byOperator: 20 + 3},
		"66d9c61-stopped": {byProgram: 2 + 5 + 3 + 2, byOperator: 4 + 1},
	} {
		t.Run(name, func(t *testing.T) {
			openReleased(t, name, releasedDump(t, name), nil, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, log string) {
				wantSum := func(when, key string, sum uint64) {
					t.Helper()
					entry, err := n.Entry(t.Context(), "quota", []byte(key))
					if err != nil {
						t.Fatal(err)
					}
					want := fmt.Sprintf("%x", binary.LittleEndian.AppendUint64(nil, sum))
					if entry.Value != want || entry.Kernel.Value != want {
						t.Errorf("%s, key %x has the entry %s and the element %s, want %s\n%s", when, key, entry.Value, entry.Kernel.Value, want, log)
					}
				}
				write := func(key string, number uint64) {
					t.Helper()
					err := kernel["quota"].Write([]byte(key), binary.LittleEndian.AppendUint64(nil, number), 0)
					if err != nil {
						t.Fatal(err)
					}
					nodetest.Pass(10 * time.Second)
				}
				for _, key := range []string{byProgram, byOperator} {
					wantSum("at the start", key, stored[key])
					write(key, stored[key]+4)
					wantSum("after an addition", key, stored[key]+4)
					write(key, 1)
					wantSum("after a further reset", key, 1)
				}
			})
		})
	}
}

// wantCounter checks the counter with which a value begins, in the entry and in the element.
func wantCounter(t *testing.T, when string, n *nodetest.Member, mapName, key string, sum uint64) {
	t.Helper()
	entry, err := n.Entry(t.Context(), mapName, []byte(key))
	if err != nil || entry.Kernel == nil {
		t.Fatalf("%s, key %x of map %s has no element: %v", when, key, mapName, err)
	}
	want := fmt.Sprintf("%x", binary.LittleEndian.AppendUint64(nil, sum))
	if !strings.HasPrefix(entry.Value, want) || !strings.HasPrefix(entry.Kernel.Value, want) {
		t.Errorf("%s, key %x of map %s has the entry %s and the element %s, want the counter %s", when, key, mapName, entry.Value, entry.Kernel.Value, want)
	}
}

// wantCountsOn checks that the counter with which a value begins has a sum, and that a program's addition adds to it.
func wantCountsOn(t *testing.T, n *nodetest.Member, mapName string, m *fake.Map, key string, sum uint64) {
	t.Helper()
	const more = 4
	wantCounter(t, "at first", n, mapName, key, sum)
	if err := m.Add([]byte(key), 0, 8, more, 0); err != nil {
		t.Fatal(err)
	}
	nodetest.Pass(10 * time.Second)
	wantCounter(t, "after an addition", n, mapName, key, sum+more)
}

// TestReleasedLRUCounts checks that a 'count up' counter in an LRU map continues from the sum that a release stored. A lower number
// there looks like an eviction, so the sum returns.
func TestReleasedLRUCounts(t *testing.T) {
	const key = "\x10\x01\x00\x00"
	for name, stored := range map[string]uint64{"fb2b8d9-killed": 40 + 4, "fb2b8d9-stopped": 40 + 4 + 2,
		"66d9c61-killed": 40 + 4, "66d9c61-stopped": 40 + 4 + 2} {
		t.Run(name, func(t *testing.T) {
			openReleased(t, name, releasedDump(t, name), nil, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, _ string) {
				recent := kernel["recent"]
				wantCountsOn(t, n, "recent", recent, key, stored)
				sum := binary.LittleEndian.Uint64([]byte(recent.Content()[key]))
				if err := recent.Write([]byte(key), make([]byte, 8), 0); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(10 * time.Second)
				wantCounter(t, "after a lower number", n, "recent", key, sum)
			})
		})
	}
}

// TestReleasedConversion checks that the types and entries that a release stored after a conversion suffice for the next one. The
// release was killed in the middle of a roll-out, or stopped after it.
func TestReleasedConversion(t *testing.T) {
	const key = "\x01\x00\x00\x00"
	for name, hits := range map[string]uint64{"fb2b8d9-killed": 50 + 5, "fb2b8d9-stopped": 50 + 5 + 1,
		"66d9c61-killed": 50 + 5, "66d9c61-stopped": 50 + 5 + 1} {
		t.Run(name, func(t *testing.T) {
			dump := releasedDump(t, name)
			converted := entriesOfMap(dump, "tenants")
			for i, e := range converted {
				if !e.Deleted { // The map had the members hits, port and tenant.
					converted[i].Value = e.Value[:16] + e.Value[32:] + "0000000000000000" + e.Value[16:32]
				}
			}
			var tenants *fake.Map
			openReleased(t, name, dump, func(_ *node.Config, kernel *fake.Kernel, inKernel map[string]*fake.Map) {
				tenants = kernel.AddMap(mapwatch.Shape{Target: inKernel["tenants"].Shape().Target, KeyBytes: 4, ValueBytes: 32})
				setStruct(tenants, "hits tenant zone port")
			}, func(t *testing.T, n *nodetest.Member, _ map[string]*fake.Map, log string) {
				wantDump(t, n, map[string]*fake.Map{"tenants": tenants}, converted)
				wantCountsOn(t, n, "tenants", tenants, key, hits)
				if t.Failed() {
					t.Log(log)
				}
			})
		})
	}
}

func entriesOfMap(dump []node.Entry, mapName string) []node.Entry {
	return slices.DeleteFunc(slices.Clone(dump), func(e node.Entry) bool { return e.Map != mapName })
}

// TestReleasedFormerMap checks that a map which a release has taken out gets its entries and sums back, whether it returns at the
// start or by a reload. A loader has filled its new kernel map with zeros, also for a key that the cluster has deleted.
func TestReleasedFormerMap(t *testing.T) {
	const counted, plain, deleted = "\x10\x01\x00\x00", "\x10\x02\x00\x00", "\x10\x03\x00\x00"
	returning := node.MapConfig{Name: "retired", Target: "/sys/fs/bpf/retired", MapOptions: node.MapOptions{Fields: "value[0:8]: count up"}}
	putBack := func(c *node.Config) { c.Maps = append(c.Maps, returning) }
	for _, name := range []string{"fb2b8d9-killed", "fb2b8d9-stopped", "66d9c61-killed", "66d9c61-stopped"} {
		for _, by := range []string{"start", "reload"} {
			t.Run(name+"/"+by, func(t *testing.T) {
				var retired *fake.Map
				openReleased(t, name, releasedDump(t, name), func(c *node.Config, kernel *fake.Kernel, _ map[string]*fake.Map) {
					retired = kernel.AddMap(mapwatch.Shape{Target: returning.Target, KeyBytes: 4, ValueBytes: 16})
					for _, key := range []string{counted, plain, deleted} {
						if err := retired.Write([]byte(key), make([]byte, 16), 0); err != nil {
							t.Fatal(err)
						}
					}
					if by == "start" {
						putBack(c)
					}
				}, func(t *testing.T, n *nodetest.Member, _ map[string]*fake.Map, log string) {
					if by == "reload" {
						n.Reconfigure(t, putBack)
						nodetest.Pass(10 * time.Second)
					}
					wantDump(t, n, map[string]*fake.Map{"retired": retired}, parseDump(t, releasedFile(t, name, "retired.ndjson")))
					wantCountsOn(t, n, "retired", retired, counted, 60+6)
					if t.Failed() {
						t.Log(log)
					}
				})
			})
		}
	}
}

// TestMixedStates opens a directory of the first release in which the second release stored the entries of all maps under one
// name. Each map must keep its own entries, and get none of another map.
func TestMixedStates(t *testing.T) {
	own := map[string]string{"allowed": "aaaaaaaa", "blocked": "bbbbbbbb"}
	openReleased(t, "e4603e4-9fb8e93-two", nil, func(_ *node.Config, _ *fake.Kernel, kernel map[string]*fake.Map) {
		for name, value := range own {
			if err := kernel[name].Write([]byte("key1"), []byte(value), 0); err != nil {
				t.Fatal(err)
			}
		}
	}, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, log string) {
		for name, value := range own {
			if got := kernel[name].Content(); len(got) != 1 || got["key1"] != value {
				t.Errorf("map %s has %q", name, got)
			}
			if !strings.Contains(log, "mixed them with those of other maps") || !strings.Contains(log, "map="+name) {
				t.Errorf("the log does not say why map %s starts without entries:\n%s", name, log)
			}
		}
	})
}
