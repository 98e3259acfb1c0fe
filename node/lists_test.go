package node_test

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/feature"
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

func TestPurgeIsReported(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, test := range []struct {
		name                    string
		options                 node.MapOptions
		failover                bool
		host, deletes, warnings int
	}{
		{name: "most", deletes: 21, warnings: 1},
		{name: "half", deletes: 20},
		{name: "own entries", host: 1, deletes: 40},
		{name: "undone", options: node.MapOptions{Deletes: node.DeletesNewest}, deletes: 40},
		{name: "connections", options: node.MapOptions{Deletes: node.DeletesAll, IdleTimeout: time.Hour}, deletes: 40},
		{name: "failover", failover: true, deletes: 40},
		{name: "expiry", options: node.MapOptions{Expire: 20 * time.Second}},
	} {
		for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			t.Run(test.name+"/"+string(mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					hosts := listHosts(t, 2, mapwatch.Shape{}, func(c *node.Config) { c.Maps[0].MapOptions, c.Capture = test.options, mode })
					if test.failover {
						hosts[1].Down(true)
						nodetest.Pass(30 * time.Second)
					}
					h := hosts[test.host]
					h.RemoveKeys(t, 0, test.deletes)
					nodetest.Pass(30 * time.Second)
					h.wantWarning(t, "a program on "+h.Config.Node+" deleted most", test.warnings)
				})
			})
		}
	}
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
