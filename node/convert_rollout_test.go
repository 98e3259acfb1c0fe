package node_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// rollout is a cluster in which programs write while the struct changes, and a model of it.
type rollout struct {
	t      *testing.T
	random *rand.Rand
	hosts  []*convertingHost

	tenants, hits map[int]uint64 // The last write of a key wins, and the counts add up.
	written       uint64
}

const (
	rolloutKeys    = 24 // Programs write and delete the keys below rolloutKeys.
	rolloutCounted = 3  // They count in this many further keys.
	// Each roll-out deletes quietKeys further keys, which the traffic does not write again.
	firstQuietKey = rolloutKeys + rolloutCounted
	quietKeys     = 3
)

// noticed is the time after which each agent has seen a change of its map, also by scan.
const noticed = 7 * time.Second

// traffic lets each of the hosts write, delete and count. No key changes twice within one scan, because
// a scan cannot tell the order.
func (r *rollout) traffic(hosts []*convertingHost) {
	keys := r.random.Perm(rolloutKeys)
	for i, h := range hosts {
		for _, key := range keys[2*i:][:2] {
			if _, has := h.Map.Get(countedKey(key)); has && r.random.IntN(2) == 0 {
				h.remove(key)
				delete(r.tenants, key)
				continue
			}
			r.written++
			r.tenants[key] = r.written
			h.setTenant(key, r.written)
		}
		key, n := rolloutKeys+r.random.IntN(rolloutCounted), 1+r.random.Uint64N(100)
		r.hits[key] += n
		h.add(key, "hits", n)
	}
	nodetest.Pass(noticed)
}

// change gives a host another struct, in one of the ways in which that happens.
func (r *rollout) change(h *convertingHost, members string) {
	before := strings.Join(h.members, " ")
	switch way := r.random.IntN(7); way {
	case 0:
		h.pin(members)
	case 1: // The program comes first.
		h.Down(r.random.IntN(2) == 0)
		h.pin(members)
		h.Up()
	case 2: // The agent comes first.
		h.Down(false)
		h.reboot(members)
		h.Kernel.Unpin(nodetest.Pin)
		h.Up()
		nodetest.Pass(3 * time.Second)
		h.pin(members)
	case 3:
		h.Down(true)
		h.reboot(members)
		h.Up()
	default:
		moments := []string{"map is no longer replicated here", "map converted", "map converted", "map was reopened", "map bound"}
		h.killAt(moments[r.random.IntN(len(moments))], func() { h.pin(members) })
		if way == 5 {
			h.reboot(members)
		}
		if way == 6 { // The loader rolls back, and tries again.
			h.pin(before)
			h.Up()
			nodetest.Pass(noticed)
			h.pin(members)
			break
		}
		h.Up()
	}
	nodetest.Pass(15 * time.Second)
}

// roll gives all hosts another struct. One host is off for so long that the others collect the
// tombstone of a key that it still has.
func (r *rollout) roll(members string, quietKey int) {
	order := slices.Clone(r.hosts)
	r.random.Shuffle(len(order)-1, func(i, j int) { order[i], order[j] = order[j], order[i] })
	running, off := order[:len(order)-1], order[len(order)-1]
	off.Down(false)
	running[0].remove(quietKey)
	delete(r.tenants, quietKey)
	for i, h := range running {
		r.traffic(running)
		r.change(h, members)
		for range 1 + r.random.IntN(2) {
			r.traffic(running)
		}
		if i == 0 { // The roll-out outlasts the tombstones' age.
			r.contest(quietKey+1, h, running[1])
			r.contest(quietKey+2, running[1], h)
			nodetest.Pass(3 * h.Config.TombstoneMinAge)
			r.wantNoAlert(running)
		}
	}
	for began := time.Now(); slices.ContainsFunc(running, r.hasTombstones); nodetest.Pass(time.Second) {
		if time.Since(began) > 10*off.Config.TombstoneMinAge {
			r.t.Fatal("the tombstones stay after the roll-out")
		}
	}
	off.reboot(members)
	off.Up()
	awaitGreen(r.t, r.hosts)
	nodetest.Pass(noticed)
	wantColumn(r.t, "tenant", r.tenants, r.hosts...)
	wantColumn(r.t, "hits", r.hits, r.hosts...)
}

// contest lets one side write a key, which the other side deletes afterwards.
func (r *rollout) contest(key int, writer, deleter *convertingHost) {
	r.written++
	writer.setTenant(key, r.written)
	nodetest.Pass(noticed)
	deleter.remove(key)
	delete(r.tenants, key)
}

func (r *rollout) hasTombstones(h *convertingHost) bool { return h.MapStatus(r.t).Tombstones > 0 }

func (r *rollout) wantNoAlert(hosts []*convertingHost) {
	for _, h := range hosts {
		if by := h.MapStatus(r.t).HeldBackBy; by != "" {
			r.t.Errorf("%s blames %s for the tombstones of a roll-out", h.Config.Node, by)
		}
	}
}

// TestConvertRollout rolls a struct forward and back while all hosts write, delete and count.
func TestConvertRollout(t *testing.T) {
	t.Parallel()
	for seed := range nodetest.Seeds(24) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := &rollout{t: t, random: rand.New(rand.NewPCG(seed, 0)), tenants: make(map[int]uint64), hits: make(map[int]uint64)}
				r.hosts = startConverting(t, seed, 4, countsHits, func(c *node.Config) {
					c.Capture, c.ScanInterval = []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan}[seed%2], 2*time.Second
					c.TombstoneMinAge, c.ForgetAfter = 40*time.Second, time.Hour
					c.Join = []string{"10.0.0.1:7946", "10.0.0.2:7946"}
				})
				for key := range firstQuietKey + 2*quietKeys {
					r.written++
					r.tenants[key] = r.written
					r.hosts[key%len(r.hosts)].setTenant(key, r.written)
				}
				nodetest.Pass(3 * noticed)
				r.roll(grownStruct, firstQuietKey)
				r.roll(oldStruct, firstQuietKey+quietKeys)
			})
		})
	}
}
