package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFailovers moves an address between two connection trackers, planned or not, and restarts their agents. No flow in use may
// be lost or return to an older state.
func TestFailovers(t *testing.T) {
	need.Long(t)
	for seed := range nodetest.Seeds(16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { failovers(t, seed) })
		})
	}
}

func failovers(t *testing.T, seed uint64) {
	dice := rand.New(rand.NewPCG(seed, 1))
	r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond})
	type host struct {
		*nodetest.Tracker
		l *nodetest.Host
	}
	var hosts [2]*host
	mode := []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan}[dice.IntN(3)]
	deletes := []node.Deletes{node.DeletesAll, node.DeletesNewest}[dice.IntN(2)]
	removes := dice.IntN(2) == 0 // a NAT removes its flows when the address leaves
	t.Logf("%s, deletes=%s, removes %t", mode, deletes, removes)
	for i := range hosts {
		c, kernel, m := r.Prepare(i, mapwatch.Shape{ValueBytes: 24})
		l := r.HostOf(c, kernel, m)
		f := nodetest.NewFieldHost(&l.Config, time.Duration(1+i*99)*time.Hour, map[string]int{"eth0": 2})
		o := &l.Config.Maps[0].MapOptions
		o.Apply, o.Deletes, o.Refresh, o.Expire = node.ApplyTakeover, deletes, 15*time.Second, 2*time.Minute
		l.Config.Capture = mode
		l.Up()
		f.Member = l.Member
		hosts[i] = &host{&nodetest.Tracker{FieldHost: f, Timeout: time.Minute}, l}
	}
	nodetest.Pass(5 * time.Second)
	type flow struct {
		state   uint32
		changed time.Time
		used    time.Time
	}
	flows := make(map[uint32]*flow)
	at := 0
	var log []string
	note := func(format string, args ...any) {
		log = append(log, time.Now().Format("04:05 ")+fmt.Sprintf(format, args...))
	}
	fail := func(format string, args ...any) {
		t.Helper()
		t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), log)
	}
	moved := time.Now()
	hosts[0].GiveRole(t, node.RoleActive)
	hosts[1].GiveRole(t, node.RoleStandby)
	for second := range 1200 {
		h := hosts[at]
		for range dice.IntN(4) {
			id := uint32(dice.IntN(12))
			f, key, now := flows[id], nodetest.ConntrackKey(id, 2), h.Uptime()
			c, known := h.Sees(id, 2)
			switch {
			case f == nil || time.Since(f.used) > 30*time.Second: // it may have ended
				f = &flow{}
				flows[id] = f
			case !known && f.used.Before(moved.Add(-3*time.Second)), !known && f.used.After(moved):
				fail("host %d lacks flow %d, last used %v ago", at, id, time.Since(f.used))
			case known && c.State < f.state && (f.changed.Before(moved.Add(-3*time.Second)) || f.changed.After(moved)):
				fail("host %d has state %d of flow %d, which had %d %v ago", at, c.State, id, f.state, time.Since(f.changed))
			}
			if !known || f.state == 0 || dice.IntN(3) == 0 {
				c.State++
				f.changed = time.Now()
				note("flow %d: %d on %d, known %t", id, c.State, at, known)
			}
			f.state, f.used = c.State, time.Now()
			c.LastSeen, c.Seconds, c.Packets, c.Ifindex = uint64(now), uint32(now.Seconds()), c.Packets+1, 2
			write := func() error { return h.Map.Write(key, c.Bytes(), 0) }
			if known {
				write = func() error { return h.Map.Poke(key, c.Bytes()) }
			}
			if err := write(); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(time.Second)
		if second%10 == 0 {
			for _, h := range hosts {
				h.Collect(t)
			}
		}
		switch dice.IntN(60) {
		case 0, 1: // a planned move
			note("move in order from %d", at)
			nodetest.Pass(time.Duration(dice.IntN(3000)) * time.Millisecond)
			hosts[at].GiveRole(t, node.RoleStandby)
			if removes {
				for key := range hosts[at].Map.Content() {
					if err := hosts[at].Map.Remove([]byte(key), 0); err != nil {
						t.Fatal(err)
					}
				}
			}
			at, moved = 1-at, time.Now()
			hosts[at].GiveRole(t, node.RoleActive)
		case 2: // the old host notices later
			note("move from %d", at)
			at, moved = 1-at, time.Now()
			hosts[at].GiveRole(t, node.RoleActive)
			nodetest.Pass(time.Duration(dice.IntN(1000)) * time.Millisecond)
			hosts[1-at].GiveRole(t, node.RoleStandby)
		case 3: // an agent restarts
			i, kill := dice.IntN(2), dice.IntN(2) == 0
			note("restart of %d, kill %t", i, kill)
			moved = time.Now()
			hosts[i].l.Down(kill)
			nodetest.Pass(time.Duration(dice.IntN(2000)) * time.Millisecond)
			hosts[i].l.Up()
			hosts[i].Member = hosts[i].l.Member
			nodetest.Pass(2 * time.Second)
		}
	}
	nodetest.Pass(6 * time.Minute)
	for i, h := range hosts {
		if n := len(h.Map.Content()); n > 0 {
			fail("host %d has %d flows, and none is used", i, n)
		}
	}
}
