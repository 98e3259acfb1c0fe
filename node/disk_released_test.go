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

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/state"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// releasedStates holds a state directory for each way in which a released agent leaves one. The directories differ in the commits
// whose agents used them in turn, and in how the last agent ended. In each, dump.ndjson is that agent's last output of "dump
// --tombstones -o json". When you change what is stored, add a directory that the last release wrote, and never remove one.
// testdata/write-state.sh wrote those of 7e80a18 and later.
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
			c.Maps = append(c.Maps, node.MapConfig{Name: name, Target: target, MapOptions: node.MapOptions{Fields: m.Configured, Types: m.Types}})
		}
		if prepare != nil {
			prepare(&c, kernel, inKernel)
		}
		later := time.Until(time.Unix(0, newest).Add(time.Minute))
		c.Now = func() time.Time { return time.Now().Add(later) }
		if meta.Host != nil { // the same run of the kernel, so that times are those of the dump
			c.Kernel = rebooted{kernel, meta.Host.Boot}
			c.Host = func(bool) (node.HostFacts, error) {
				return node.HostFacts{Monotonic: c.Now().Sub(time.Unix(0, meta.Host.Booted)), Interfaces: map[string]int{"lo": 1}}, nil
			}
		}
		n := r.Start(c, kernel, nil)
		nodetest.Pass(10 * time.Second)
		check(t, n, inKernel, log.String())
	})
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
func releasedDump(t *testing.T, name string) (dump []node.Entry) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(releasedStates, name, "dump.ndjson"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(text) {
		var e node.Entry
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatal(err)
		}
		dump = append(dump, e)
	}
	return dump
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
	dirs, err := os.ReadDir(releasedStates)
	if err != nil || len(dirs) < 16 {
		t.Fatalf("%d directories in %s (%v)", len(dirs), releasedStates, err)
	}
	for _, dir := range dirs {
		t.Run(dir.Name(), func(t *testing.T) {
			dump := releasedDump(t, dir.Name())
			want, content := make(map[string]string), make(map[string]string)
			for _, e := range dump {
				want[e.Map+" "+e.Key] = versionOf(e)
				if !e.Deleted {
					content[e.Map+" "+e.Key] = e.Value
				}
			}
			openReleased(t, dir.Name(), dump, nil, func(t *testing.T, n *nodetest.Member, kernel map[string]*fake.Map, log string) {
				got, filled := make(map[string]string), make(map[string]string)
				for name, m := range kernel {
					if err := n.Entries(t.Context(), name, true, func(entries []node.Entry) error {
						for _, e := range entries {
							got[name+" "+e.Key] = versionOf(e)
						}
						return nil
					}); err != nil {
						t.Error(err)
					}
					for key, value := range m.Content() {
						filled[fmt.Sprintf("%s %x", name, key)] = fmt.Sprintf("%x", value)
					}
				}
				for _, d := range append(differences(got, want), differences(filled, content)...) {
					t.Error(d)
				}
				if t.Failed() {
					t.Log(log)
				}
			})
		})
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
		"8827b2b-killed": 2, "8827b2b-stopped": 3, "77fac33-killed": 2, "77fac33-stopped": 3, "f440f12-killed": 2, "f440f12-stopped": 3} {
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
		"8827b2b-killed": 11, "8827b2b-stopped": 16, "77fac33-killed": 11, "77fac33-stopped": 16, "f440f12-killed": 11, "f440f12-stopped": 16} {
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
