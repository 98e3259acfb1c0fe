package node_test

import (
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// listHost is a host whose agent has no state, and whose log is kept.
type listHost struct {
	*nodetest.Host
	mu     sync.Mutex
	logged strings.Builder
}

func (h *listHost) Write(p []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.logged.Write(p)
}

func (h *listHost) logs(text string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Count(h.logged.String(), text)
}

// wantWarning checks that both the log and the advice have a text that many times, and that the
// host stays healthy.
func (h *listHost) wantWarning(t *testing.T, text string, want int) {
	t.Helper()
	s, err := h.Status(t.Context())
	advice := strings.Join(s.Advice, "\n")
	if err != nil || !s.Healthy || strings.Count(advice, text) != want || h.logs(text) != want {
		t.Errorf("%s: want %q %d times; logged %d times, advice %q, unhealthy %q (%v)", s.Node, text, want, h.logs(text), advice, s.Unhealthy, err)
	}
}

// listHosts starts a cluster in which the last host has written the keys 0 to 39.
func listHosts(t *testing.T, count int, shape mapwatch.Shape, change func(*node.Config)) (hosts []*listHost) {
	r := nodetest.New(t, 1, nodetest.LAN)
	for i := range count {
		h := &listHost{Host: r.HostOf(r.Prepare(i, shape))}
		h.Config.TombstoneMinAge, h.Config.ForgetAfter = 5*time.Second, 2*time.Minute
		h.Config.Logger = slog.New(slog.NewTextHandler(h, nil))
		nodetest.Forgets(&h.Config)
		change(&h.Config)
		h.Member = r.Start(h.Config, h.Kernel, h.Map)
		hosts = append(hosts, h)
	}
	nodetest.Pass(3 * time.Second)
	for key := range 40 {
		hosts[count-1].Member.Write(t, key, key)
	}
	nodetest.Pass(15 * time.Second)
	return hosts
}

func TestTombstonesWaitForStateless(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, test := range []struct {
		name                 string
		shape                mapwatch.Shape
		options              node.MapOptions
		state, leave, remove bool
		lost                 bool // lost means that the state directory is empty when the host returns.
		longer               time.Duration
		tombstones, warnings int
	}{
		{name: "stopped", tombstones: 20},
		{name: "forgotten", longer: 2 * time.Minute, warnings: 1},
		{name: "left", leave: true, warnings: 1},
		{name: "removed", remove: true, warnings: 1},
		{name: "with state", state: true},
		{name: "state lost", state: true, lost: true, warnings: 1},
		{name: "owners", options: node.MapOptions{Deletes: node.DeletesNewest}},
		{name: "LRU", shape: mapwatch.Shape{Type: "lru_hash"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hosts := listHosts(t, 3, test.shape, func(c *node.Config) {
					if c.Maps[0].MapOptions = test.options; test.state {
						c.StateDir = t.TempDir()
					}
				})
				a, b, away := hosts[0], hosts[1], hosts[2]
				if test.leave {
					away.Retire()
				}
				away.Down(false)
				nodetest.Pass(5 * time.Second)
				a.RemoveKeys(t, 0, 20)
				if test.remove {
					if err := a.Remove(t.Context(), "n2"); err != nil {
						t.Fatal(err)
					}
				}
				nodetest.Pass(time.Minute + test.longer)
				s, err := b.Status(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				if m := s.Maps[0]; m.Tombstones != test.tombstones || m.HeldBackBy != "" || !s.InSync {
					t.Errorf("%d tombstones, want %d; held back by %q, in sync %t", m.Tombstones, test.tombstones, m.HeldBackBy, s.InSync)
				}

				away.Member.Write(t, 100, 100)
				if away.Config.Transport, err = a.Rig.Net.Listen(away.Addr); err != nil {
					t.Fatal(err)
				}
				if test.lost {
					away.Config.StateDir = t.TempDir()
				}
				away.Member = a.Rig.Start(away.Config, away.Kernel, away.Map)
				nodetest.Pass(30 * time.Second)
				if got := away.logs("have forgotten the deletes"); got != test.warnings {
					t.Errorf("%d warnings, want %d", got, test.warnings)
				}
				if test.tombstones > 0 && (b.Map.Len() != 21 || away.Map.Len() != 21 || tombstonesOf(t, b.Host.Member) != 0) {
					t.Errorf("%d and %d elements, want 21; %d tombstones", b.Map.Len(), away.Map.Len(), tombstonesOf(t, b.Host.Member))
				}
				if test.warnings > 0 && away.Map.Len() != 41 {
					t.Errorf("the host has kept %d of 41 elements", away.Map.Len())
				}
			})
		})
	}
}

func TestBusyMapForgetsStateless(t *testing.T) {
	need.Long(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := listHosts(t, 2, mapwatch.Shape{MaxEntries: 1000}, func(c *node.Config) { c.ForgetAfter = time.Hour })
		a := hosts[0]
		hosts[1].Down(false)
		for key := 100; key < 101+feature.TombstoneLimit(1000); key++ {
			a.Member.Write(t, key, key)
			if a.RemoveKeys(t, key, key+1); key%200 == 0 {
				nodetest.Pass(10 * time.Millisecond)
			}
		}
		nodetest.Pass(2 * time.Minute)
		if left, warnings := tombstonesOf(t, a.Host.Member), a.logs("too many tombstones"); left != 0 || warnings != 1 {
			t.Errorf("%d tombstones and %d warnings, want 0 and 1", left, warnings)
		}
	})
}

// TestMissedRenewalsAreReported checks that the agent warns exactly where renewed entries expire.
func TestMissedRenewalsAreReported(t *testing.T) {
	t.Parallel()
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		for name, options := range map[string]node.MapOptions{
			"no expire": {},
			"plain":     {Expire: 30 * time.Second},
			"local":     {Expire: 30 * time.Second, Fields: "value[0:4]: local"},
		} {
			t.Run(name+"/"+string(mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := listHosts(t, 1, mapwatch.Shape{}, func(c *node.Config) { c.Maps[0].MapOptions, c.Capture = options, mode })[0]
					for range 12 {
						for key := range 40 {
							h.Member.Write(t, key, key)
						}
						nodetest.Pass(5 * time.Second)
					}
					h.wantWarning(t, "renew them with 'mapgossip load'", int(min(h.MapStatus(t).Counters.Expired, 1)))
				})
			})
		}
	}
}

// contested is a key that listHosts does not write, and absent stands for no value.
const contested, absent = 0x7a7b7c, -1

// enforce is a controller that gives the keys from contested on a value, unless they have it.
func (h *listHost) enforce(t *testing.T, keys, value int) {
	t.Helper()
	for key := contested; key < contested+keys; key++ {
		switch {
		case h.Member.At(key) == value:
		case value == absent:
			h.RemoveKeys(t, key, key+1)
		default:
			h.Member.Write(t, key, value)
		}
	}
}

func (h *listHost) findings(t *testing.T) status.Findings {
	t.Helper()
	s, err := h.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Findings
}

// withCaptures runs a story in virtual time, with hooks and by scan.
func withCaptures(t *testing.T, name string, story func(t *testing.T, mode mapwatch.Mode)) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		t.Run(name+"/"+string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { story(t, mode) })
		})
	}
}

// TestFightIsReportedUntilItsRemedy lets the controllers of two hosts undo each other, and then
// follows the advice of the finding while the controllers run on.
func TestFightIsReportedUntilItsRemedy(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, test := range []struct {
		name         string
		keys, second int // The first host wants the value 1, and the second host wants this value.
		advice       string
		remedy       node.MapOptions
		onBoth       bool
	}{
		{"one delete", 1, absent, "'deletes: newest'", node.MapOptions{Deletes: node.DeletesNewest}, true},
		{"local deletes", 1, absent, "'events: update'", node.MapOptions{Events: node.EventsUpdate}, false},
		{"purges", 60, absent, "'deletes: newest'", node.MapOptions{Deletes: node.DeletesNewest}, true},
		{"one value", 1, 2, "'direction: receive'", node.MapOptions{Direction: node.DirectionReceive}, false},
		{"local values", 1, 2, "'local initial'", node.MapOptions{Fields: "value[4:8]: local initial"}, true},
	} {
		withCaptures(t, test.name, func(t *testing.T, mode mapwatch.Mode) {
			hosts := listHosts(t, 3, mapwatch.Shape{}, func(c *node.Config) { c.Capture = mode })
			a, b, bystander := hosts[0], hosts[1], hosts[2]
			control := func(rounds int) {
				for range rounds {
					a.enforce(t, test.keys, 1)
					nodetest.Pass(2500 * time.Millisecond)
					b.enforce(t, test.keys, test.second)
					nodetest.Pass(2500 * time.Millisecond)
				}
			}
			control(20)
			for h, other := range map[*listHost]string{a: "n1", b: "n0"} {
				all := h.findings(t)
				fights := all.OfCode(status.CodeFight)
				if len(fights) != 1 || fights[0].Member != other || len(all.OfCode(status.CodePurge)) > 0 {
					t.Fatalf("want one fight with %s and no purge, got %q", other, all.Lines())
				}
				if text := fights[0].String(); !strings.Contains(text, test.advice) || strings.Contains(text, "7a7b") {
					t.Errorf("want the advice %s and no key, got %q", test.advice, text)
				}
				h.wantWarning(t, "keep undoing each other", 1)
				if h.logs("7a7b") != 1 {
					t.Errorf("the log names a key %d times, want once", h.logs("7a7b"))
				}
			}
			bystander.wantWarning(t, "keep undoing each other", 0)

			for _, h := range hosts {
				if test.onBoth || h == b {
					h.Reconfigure(t, func(c *node.Config) { c.Maps[0].MapOptions = test.remedy })
				}
			}
			control(10)
			before := a.MapStatus(t).Counters.Remote
			control(2)
			if got := a.MapStatus(t).Counters.Remote - before; got != 0 || a.Member.At(contested) != 1 {
				t.Errorf("after the remedy, the first host got %d changes, and has the value %d", got, a.Member.At(contested))
			}
			for _, h := range hosts {
				if left := h.findings(t).OfCode(status.CodeFight); len(left) > 0 {
					t.Errorf("after the remedy: %q", left.Lines())
				}
			}
		})
	}
}

// TestWhatCountsAsFight gives two hosts turns at one key, and checks the second host's findings.
func TestWhatCountsAsFight(t *testing.T) {
	need.Long(t)
	t.Parallel()
	type turn func(t *testing.T, h *listHost, round int)
	set := func(value int) turn {
		return func(t *testing.T, h *listHost, _ int) { h.enforce(t, 1, value) }
	}
	count := func(t *testing.T, h *listHost, _ int) { h.enforce(t, 1, h.Member.At(contested)+2) }
	banAnew := func(t *testing.T, h *listHost, round int) { h.enforce(t, 1, 100+round) }
	banFor := func(d time.Duration) turn {
		return func(t *testing.T, h *listHost, _ int) {
			facts, err := h.Config.Host(false)
			if err != nil {
				t.Fatal(err)
			}
			end := binary.NativeEndian.AppendUint64(nil, uint64(facts.Monotonic+d))
			if err := h.Map.Write(nodetest.Number(contested), end, 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	both := func(first, second turn) turn {
		return func(t *testing.T, h *listHost, round int) {
			first(t, h, round)
			nodetest.Pass(2 * time.Second)
			second(t, h, round)
		}
	}
	command := func(t *testing.T, h *listHost, _ int) {
		if _, err := h.Delete(t.Context(), "flows", hex.EncodeToString(nodetest.Number(contested))); err != nil {
			t.Fatal(err)
		}
	}
	wait := func(*testing.T, *listHost, int) {}
	timed := node.MapOptions{Fields: "value[0:8]: time"}
	for _, test := range []struct {
		name          string
		options       node.MapOptions
		first, second turn
		rounds        int
		pause         time.Duration
		fights        int
	}{
		{name: "slow controllers", first: set(1), second: set(absent), rounds: 6, pause: time.Minute, fights: 1},
		{name: "script", first: set(1), second: command, fights: 1},
		{name: "flush and refill", first: set(1), second: both(set(absent), set(2)), fights: 1},
		{name: "values with owners", options: node.MapOptions{Deletes: node.DeletesNewest}, first: set(1), second: set(2), fights: 1},
		{name: "bans are pruned early", options: timed, first: banFor(time.Hour), second: set(absent), fights: 1},

		{name: "operator", first: set(1), second: set(absent), rounds: 5},
		{name: "flush and refill alike", first: set(1), second: both(set(absent), set(1))},
		{name: "counter", first: count, second: count},
		{name: "counter is reset", first: banAnew, second: set(0)},
		{name: "counts are reset", options: node.MapOptions{Fields: "value[0:8]: count up"}, first: set(1), second: set(absent)},
		{name: "bans end", first: banAnew, second: set(absent)},
		{name: "timed bans end", options: timed, first: banFor(time.Second), second: set(absent)},
		{name: "timed bans are renewed", options: timed, first: banFor(time.Hour), second: banFor(time.Hour)},
		{name: "bans expire", options: node.MapOptions{Expire: 10 * time.Second}, first: wait, second: set(1), pause: 8 * time.Second},
		{name: "both ban and unban", first: both(set(1), set(absent)), second: both(set(1), set(absent))},
		{name: "connections", options: node.MapOptions{IdleTimeout: time.Hour}, first: set(1), second: set(2)},
	} {
		withCaptures(t, test.name, func(t *testing.T, mode mapwatch.Mode) {
			hosts := listHosts(t, 2, mapwatch.Shape{}, func(c *node.Config) { c.Maps[0].MapOptions, c.Capture = test.options, mode })
			pause := cmp.Or(test.pause, 3*time.Second)
			for round := range cmp.Or(test.rounds, 12) {
				test.first(t, hosts[0], round)
				nodetest.Pass(pause)
				test.second(t, hosts[1], round)
				nodetest.Pass(pause)
			}
			hosts[1].wantWarning(t, "keep undoing each other", test.fights)
			if test.fights == 0 {
				hosts[0].wantWarning(t, "keep undoing each other", 0)
			}
		})
	}
}

func TestSmallerMapIsReportedEverywhere(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"hash", "lru_hash", "array"} {
		t.Run(kind, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				var members []*nodetest.Member
				for i, size := range []int{10000, 1000, 10000} {
					members = append(members, r.Start(r.Prepare(i, mapwatch.Shape{Type: kind, KeyBytes: 4, MaxEntries: size})))
				}
				wantOnAll := func(want int) {
					t.Helper()
					nodetest.Pass(20 * time.Second)
					for _, m := range members {
						s, err := m.Status(t.Context())
						found := s.Findings.OfCode(status.CodeSizesDiffer)
						if err != nil || len(found) != want || (want > 0 && found[0].Member != "n1") {
							t.Errorf("%s: want %d findings about n1, got %q (%v)", s.Node, want, s.Findings.Lines(), err)
						}
					}
				}
				wantOnAll(1)
				members[1].ReplaceMap(mapwatch.Shape{Type: kind, KeyBytes: 4, MaxEntries: 10000})
				wantOnAll(0)
			})
		})
	}
}
