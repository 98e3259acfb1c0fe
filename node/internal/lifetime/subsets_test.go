package lifetime_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/lifetime"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	testseed "github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// egress is a host with a NAT of two tables, flows and tracks. A flow holds its public address:
// either the address that the hosts share, or the host's own. Only flows of the shared address are
// replicated; the others are private. Each flow has a dependent with the same key, its track, which
// is replicated only together with the flow.
type egress struct {
	*nodetest.Host
	tracks *fake.Map
}

func flowOf(address, port byte) []byte { return []byte{10, 77, 0, address, 0, 0, 0, port} }

func prepareEgress(r *nodetest.Rig, i int, mode mapwatch.Mode, shape mapwatch.Shape) *egress {
	h := &egress{Host: r.HostOf(r.Prepare(i, shape))}
	h.tracks = h.Kernel.AddMap(mapwatch.Shape{Target: nodetest.TracksPin})
	h.Config.Capture, h.Config.ScanInterval = mode, time.Second
	if mode != mapwatch.ModeScan {
		h.Config.ScanInterval = time.Hour
	}
	h.Config.Join = []string{"10.0.0.1:7946", "10.0.0.2:7946"}
	h.Config.Maps = []node.MapConfig{
		{Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{Only: "value[0:4]=10.77.0.96/28", Keeps: "tracks=key[0:8]"}},
		{Name: "tracks", Target: nodetest.TracksPin, MapOptions: node.MapOptions{Only: "kept"}},
	}
	return h
}

func (h *egress) open(key int, flow []byte) {
	if err := errors.Join(h.tracks.Write(nodetest.Number(key), flow, 0), h.Map.Write(nodetest.Number(key), flow, 0)); err != nil {
		h.Rig.T.Fatal(err)
	}
}

func (h *egress) end(key int) {
	if err := errors.Join(h.Map.Remove(nodetest.Number(key), 0), h.tracks.Remove(nodetest.Number(key), 0)); err != nil {
		h.Rig.T.Fatal(err)
	}
}

// want checks the values that the tables "flows" and "tracks" have at key. Nil means that the
// element must be absent.
func (h *egress) want(key int, flow, track []byte) {
	h.Rig.T.Helper()
	gotFlow, _ := h.Map.Get(nodetest.Number(key))
	if gotTrack, _ := h.tracks.Get(nodetest.Number(key)); !bytes.Equal(gotFlow, flow) || !bytes.Equal(gotTrack, track) {
		h.Rig.T.Fatalf("%s has flow %v and track %v at key %d, want %v and %v", h.Config.Node, gotFlow, gotTrack, key, flow, track)
	}
}

// withEgresses runs a test in each capture mode, with two hosts whose agents are not started yet.
func withEgresses(t *testing.T, shape mapwatch.Shape, test func(t *testing.T, a, b *egress)) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				test(t, prepareEgress(r, 0, mode, shape), prepareEgress(r, 1, mode, shape))
			})
		})
	}
}

func startEgresses(hosts ...*egress) {
	for _, h := range hosts {
		h.Up()
	}
	nodetest.Pass(5 * time.Second)
}

// TestOnlyAtRandom checks that each host has the shared connections of all hosts and its own
// private ones, and nothing else. Hosts use the same keys for private connections, and keys change
// between the two kinds.
func TestOnlyAtRandom(t *testing.T) {
	need.Long(t)
	for seed := range uint64(3) {
		withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
			random, hosts := rand.New(rand.NewPCG(seed, testseed.Base())), []*egress{a, b}
			a.Config.ScanInterval, b.Config.ScanInterval = time.Second, time.Second // The delete of a dependent can wait for a scan.
			want := [2]map[string]string{{}, {}}
			startEgresses(a, b)
			for round := range byte(25) {
				var down *egress
				if random.IntN(3) == 0 {
					down = hosts[random.IntN(2)]
					down.Down(random.IntN(2) == 0)
				}
				for key := range 8 {
					i, k := random.IntN(2), string(nodetest.Number(key))
					switch has := want[i][k]; {
					case has != "" && random.IntN(3) > 0:
						hosts[i].end(key)
						if delete(want[i], k); has[3] == nodetest.SharedAddress {
							delete(want[1-i], k)
						}
					case has != "" && has[3] == nodetest.SharedAddress, want[1-i][k] == "" && random.IntN(2) == 0:
						flow := flowOf(nodetest.SharedAddress, round)
						hosts[i].open(key, flow)
						want[0][k], want[1][k] = string(flow), string(flow)
					default:
						hosts[i].open(key, flowOf(byte(i), round))
						want[i][k] = string(flowOf(byte(i), round))
					}
				}
				if down != nil {
					startEgresses(down)
				}
				nodetest.Pass(4 * time.Second)
				for i, h := range hosts {
					if !maps.Equal(h.Map.Content(), want[i]) || !maps.Equal(h.tracks.Content(), want[i]) {
						t.Fatalf("seed %d, round %d: host %d has\nflows  %x\ntracks %x\nwant   %x", seed, round, i, h.Map.Content(), h.tracks.Content(), want[i])
					}
				}
			}
		})
	}
}

// TestOnlyOneKey checks that an entry stays out of the kernel map while a private (unreplicated)
// element has its key, and that neither host's delete affects the other's element.
func TestOnlyOneKey(t *testing.T) {
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		startEgresses(a, b)
		shared, private := flowOf(nodetest.SharedAddress, 1), flowOf(2, 1)
		for key := range 2 {
			if err := errors.Join(b.Map.Write(nodetest.Number(key), private, 0), a.Map.Write(nodetest.Number(key), shared, 0)); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(4 * time.Second)
		if s := b.MapStatus(t); !strings.Contains(s.Error, "2 entries are not in the kernel map: this host has its own element") {
			t.Errorf("the status says %q", s.Error)
		}
		a.RemoveKeys(t, 0, 1)
		b.RemoveKeys(t, 1, 2)
		nodetest.Pass(4 * time.Second)
		b.want(0, private, nil)
		a.want(1, shared, nil)
		b.want(1, shared, nil)

		if err := a.Map.Write(nodetest.Number(1), private, 0); err != nil { // an element that stops matching counts as deleted
			t.Fatal(err)
		}
		nodetest.Pass(4 * time.Second)
		a.want(1, private, nil)
		b.want(1, nil, nil)
	})
}

// TestOnlyFound checks that the dependent of a pre-existing element is shared, and that an old copy
// does not win over it after a start without state.
func TestOnlyFound(t *testing.T) {
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		first, later := flowOf(nodetest.SharedAddress, 1), flowOf(nodetest.SharedAddress, 2)
		a.open(1, first)
		a.open(2, first)
		b.open(2, first)
		a.open(3, flowOf(1, 1))
		for _, h := range []*egress{a, b} { // Swap the maps, so that the agents read the dependents before their parents.
			h.Config.Maps[0], h.Config.Maps[1] = h.Config.Maps[1], h.Config.Maps[0]
		}
		startEgresses(a)
		a.open(2, later)
		nodetest.Pass(4 * time.Second)
		startEgresses(b)
		for _, h := range []*egress{a, b} {
			h.want(1, first, first)
			h.want(2, later, later)
		}
		b.want(3, nil, nil)
	})
}

// TestOnlyEvicted checks that a replicated element does not count as deleted if unreplicated
// elements have evicted it from an LRU map.
func TestOnlyEvicted(t *testing.T) {
	withEgresses(t, mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 100, EvictsFrom: 90}, func(t *testing.T, a, b *egress) {
		startEgresses(a, b)
		shared := flowOf(nodetest.SharedAddress, 1)
		a.open(0, shared)
		nodetest.Pass(4 * time.Second)
		for key := range 200 {
			b.open(1+key, flowOf(2, 1))
		}
		b.want(0, nil, shared)
		nodetest.Pass(4 * time.Second)
		a.want(0, shared, shared)
	})
}

// TestOnlyReload checks that changing the option "only" deletes nothing, even while just one member
// has the new condition.
func TestOnlyReload(t *testing.T) {
	need.Long(t)
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		startEgresses(a, b)
		before, after := flowOf(nodetest.SharedAddress, 1), flowOf(200, 1)
		a.open(1, before)
		a.open(2, after)
		for _, h := range []*egress{a, b} {
			nodetest.Pass(10 * time.Second)
			b.want(2, nil, nil)
			h.Config.Maps = []node.MapConfig{h.Config.Maps[0], h.Config.Maps[1]}
			h.Config.Maps[0].Only = "value[0:4]=10.77.0.200"
			if err := h.Reload(t.Context(), h.Config); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(20 * time.Second)
		for _, h := range []*egress{a, b} {
			h.want(1, before, before)
			h.want(2, after, after)
		}
	})
}

// TestOnlyRehearsal checks that a rehearsal (a dry run of a failover) counts the keys and the
// capacity that unreplicated elements have taken. A standby writes no entries, so no refused write
// reveals these conflicts.
func TestOnlyRehearsal(t *testing.T) {
	for firstPrivate, want := range map[int]string{
		4:   "4 of 6 connections after a takeover; 2 refused flows",
		100: "5 of 6 connections after a takeover; 1 room flows",
	} {
		synctest.Test(t, func(t *testing.T) {
			r, shape := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), mapwatch.Shape{MaxEntries: 10}
			a, b := prepareEgress(r, 0, mapwatch.ModeScan, shape), prepareEgress(r, 1, mapwatch.ModeScan, shape)
			b.Config.Maps[0].Apply = node.ApplyTakeover
			startEgresses(a, b)
			b.GiveRole(t, node.RoleStandby)
			for key := range 5 {
				b.open(firstPrivate+key, flowOf(2, 1))
			}
			for key := range 6 {
				a.open(key, flowOf(nodetest.SharedAddress, 1))
			}
			nodetest.Pass(4 * time.Second)
			nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), want)
		})
	}
}

func TestOnlyRefused(t *testing.T) {
	for want, c := range map[string]struct {
		shape   mapwatch.Shape
		options node.MapOptions
	}{
		"want conditions such as":    {options: node.MapOptions{Only: "10.0.0.0/8"}},
		"only kept shares nothing":   {options: node.MapOptions{Only: "kept", Keeps: "flows=value[0:8]"}},
		"which differ between hosts": {options: node.MapOptions{Only: "value[0:1]=1", Fields: "value[0:8]: time"}},
		"count and local references": {options: node.MapOptions{Only: "key[0:1]=1", Fields: "value[0:8]: count"}},
		"does not go with only":      {options: node.MapOptions{Only: "key[0:1]=1", Into: nodetest.TracksPin}},
		"an evicted element":         {mapwatch.Shape{Type: mapwatch.TypeLRUHash}, node.MapOptions{Only: "key[0:1]=1", Evict: node.EvictDelete}},
		"is for hash and LRU hash":   {mapwatch.Shape{Type: mapwatch.TypeArray, KeyBytes: 4}, node.MapOptions{Only: "key[0:1]=1"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			config, kernel, _ := nodetest.New(t, 1, simnet.Link{}).Prepare(0, c.shape)
			defer kernel.Close()
			config.Maps[0].MapOptions = c.options
			if _, err := node.New(config); !errors.Is(err, node.ErrConfig) || !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		})
	}
}

// TestOnlyCircle checks that a link from a dependent back to its parent's map does not share an
// element that the condition excludes.
func TestOnlyCircle(t *testing.T) {
	need.Long(t)
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		for _, h := range []*egress{a, b} {
			h.Config.Maps[1].Keeps, h.Config.Maps[0].IdleTimeout, h.Config.ScanInterval = "flows=key[0:8]", time.Hour, time.Second
		}
		startEgresses(a, b)
		shared, private := flowOf(nodetest.SharedAddress, 1), flowOf(2, 1)
		b.open(1, private)
		a.open(1, shared)
		nodetest.Pass(4 * time.Second)
		b.open(1, private)
		nodetest.Pass(30 * time.Second)
		if !a.Has(1, shared) || !b.Has(1, private) {
			t.Errorf("the flows are %x and %x", a.Map.Content(), b.Map.Content())
		}
	})
}

// TestOnlyWrongLink checks that the status reports a wrong link, although the dependents' map then
// has no entry at all. If two links compute the same key for different maps, the status reports
// nothing as long as one of them works.
func TestOnlyWrongLink(t *testing.T) {
	for keeps, wrong := range map[string]bool{"tracks=value[0:8]": true, "tracks=key[0:8]\nudp=key[0:8]": false} {
		withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, _ *egress) {
			if err := a.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/udp"}).Write(nodetest.Number(1000), nodetest.Number(1), 0); err != nil {
				t.Fatal(err)
			}
			a.Config.Maps = append(a.Config.Maps, node.MapConfig{Name: "udp", Target: "/sys/fs/bpf/udp", MapOptions: node.MapOptions{Only: "key[0:1]=9"}})
			a.Config.Maps[0].Keeps = keeps
			a.open(1000, flowOf(1, 1))
			startEgresses(a)
			for key := range 2 * lifetime.MaxMisses {
				a.open(key, flowOf(nodetest.SharedAddress, 1))
			}
			nodetest.Pass(4 * time.Second)
			if problem := a.MapStatus(t).Error; strings.Contains(problem, "lead to none") != wrong {
				t.Errorf("keeps %q: the status says %q", keeps, problem)
			}
		})
	}
}

// TestOnlyKeptKeyTaken checks that a dependent's entry stays out of the kernel map while an
// unreplicated element has its key, even after a restart.
func TestOnlyKeptKeyTaken(t *testing.T) {
	need.Long(t)
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		b.Config.ScanInterval = time.Second
		startEgresses(a, b)
		shared, private := flowOf(nodetest.SharedAddress, 1), flowOf(2, 1)
		for key := range 2 {
			if err := b.tracks.Write(nodetest.Number(key), private, 0); err != nil {
				t.Fatal(err)
			}
			a.open(key, shared)
		}
		nodetest.Pass(4 * time.Second)
		b.Down(true)
		startEgresses(b)
		b.want(0, shared, private)
		nodetest.WantRehearsal(t, b.RehearseOne(t, "n0"), "0 of 2 connections; 2 refused tracks")
		a.end(0)
		if err := b.tracks.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(10 * time.Second)
		b.want(0, nil, private)
		a.want(1, shared, shared)
		b.want(1, shared, shared)
	})
}

// TestOnlyPartnerWrittenAnew lets a standby's program write a dependent just before the takeover.
// That element must win over the other host's entry for the same key, which the standby has
// received but not yet written.
func TestOnlyPartnerWrittenAnew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := prepareEgress(r, 0, mapwatch.ModeFexit, mapwatch.Shape{}), prepareEgress(r, 1, mapwatch.ModeFexit, mapwatch.Shape{})
		b.Config.Maps[0].Apply, b.Config.Maps[1].Apply = node.ApplyTakeover, node.ApplyTakeover
		startEgresses(a, b)
		a.open(1, flowOf(nodetest.SharedAddress, 1))
		nodetest.Pass(4 * time.Second)
		fresh := flowOf(nodetest.SharedAddress, 2)
		b.open(1, fresh)
		nodetest.Pass(200 * time.Millisecond)
		if _, err := b.SetRole(t.Context(), node.RoleActive); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(4 * time.Second)
		a.want(1, fresh, fresh)
		b.want(1, fresh, fresh)
	})
}

// TestOnlyRefusedAtReload checks that the agent does not mistake its outdated copy of an entry for
// an unreplicated element of this host, after the kernel has refused to update that copy.
func TestOnlyRefusedAtReload(t *testing.T) {
	need.Long(t)
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		startEgresses(a, b)
		later := flowOf(nodetest.SharedAddress, 2)
		a.open(1, flowOf(nodetest.SharedAddress, 1))
		nodetest.Pass(4 * time.Second)
		b.tracks.FailApply(8, errors.New("no memory"))
		a.open(1, later)
		nodetest.Pass(3 * time.Second)
		if err := b.Reload(t.Context(), b.Config); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Minute)
		a.want(1, later, later)
		b.want(1, later, later)
	})
}

// TestOnlyReloadOnStandby checks that a reload on standby does not share a private element just
// because an entry with its key waits for the takeover.
func TestOnlyReloadOnStandby(t *testing.T) {
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		b.Config.Maps[0].Apply, b.Config.Maps[1].Apply = node.ApplyTakeover, node.ApplyTakeover
		b.Config.ScanInterval = time.Second
		startEgresses(a, b)
		shared := flowOf(nodetest.SharedAddress, 1)
		_ = b.tracks.Write(nodetest.Number(1), flowOf(2, 1), 0)
		nodetest.Pass(4 * time.Second)
		a.open(1, shared)
		nodetest.Pass(4 * time.Second)
		if err := b.Reload(t.Context(), b.Config); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(10 * time.Second)
		a.want(1, shared, shared)
		_ = b.tracks.Write(nodetest.Number(1), flowOf(2, 2), 0)
		nodetest.Pass(10 * time.Second)
		a.want(1, shared, shared)
	})
}

// TestOnlyTakenOnStandby checks that a standby is unfit to take over while an unreplicated element
// has the key of an entry. A standby writes no entries, so no refused write reveals the conflict.
func TestOnlyTakenOnStandby(t *testing.T) {
	withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
		b.Config.Maps[0].Apply, b.Config.Maps[1].Apply = node.ApplyTakeover, node.ApplyTakeover
		startEgresses(a, b)
		b.open(1, flowOf(2, 1))
		nodetest.Pass(4 * time.Second)
		a.open(1, flowOf(nodetest.SharedAddress, 1))
		nodetest.Pass(10 * time.Second)
		nodetest.WantFit(t, b.Host, "this host has its own element")
		b.end(1)
		nodetest.Pass(10 * time.Second)
		nodetest.WantFit(t, b.Host, "")
	})
}

// TestOnlyDeleteWaitsAtRestart restarts or reloads an agent while it delays the delete of a
// dependent's copy. Afterwards the agent must not mistake the copy for an unreplicated element of
// this host. If an unreplicated element has replaced the copy meanwhile, the agent must not
// replicate that element.
func TestOnlyDeleteWaitsAtRestart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, kill := range []bool{false, true} {
		withEgresses(t, mapwatch.Shape{}, func(t *testing.T, a, b *egress) {
			for _, h := range []*egress{a, b} {
				h.Config.Maps[0].IdleTimeout, h.Config.Maps[1].Refresh, h.Config.Maps[1].Fields = time.Minute, 10*time.Second, "value[4:6]: local"
			}
			startEgresses(a, b)
			// Host b uses both connections first, so it waits for packets before it deletes them.
			for port, h := range []*egress{b, a} {
				h.open(1, flowOf(nodetest.SharedAddress, byte(port)))
				h.open(2, flowOf(nodetest.SharedAddress, byte(port)))
				nodetest.Pass(3 * time.Second)
			}
			a.end(1)
			a.end(2)
			if nodetest.Pass(3 * time.Second); b.tracks.Len() != 2 {
				t.Fatal("the deletes do not wait")
			}
			var successor []byte
			if kill {
				b.Down(true)
				b.open(2, flowOf(2, 1))
				successor = flowOf(2, 1)
				b.Up()
			} else if err := b.Reload(t.Context(), b.Config); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(40 * time.Second)
			b.want(1, nil, nil)
			b.want(2, successor, successor)
			a.want(2, nil, nil)
		})
	}
}
