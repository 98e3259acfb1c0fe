package node

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestFailovers: an address moves between two connection trackers, in order or not, and their
// agents restart. No flow in use is lost, and none goes back to an older state.
func TestFailovers(t *testing.T) {
	need.Long(t)
	for seed := range seeds(16) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { failovers(t, seed) })
		})
	}
}

func failovers(t *testing.T, seed uint64) {
	dice := rand.New(rand.NewPCG(seed, 1))
	r := newRig(t, seed, simnet.Link{Delay: time.Millisecond})
	type host struct {
		*tracker
		l *lasting
	}
	var hosts [2]*host
	mode := []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry, mapwatch.ModeScan}[dice.IntN(3)]
	deletes := []Deletes{DeletesAll, DeletesNewest}[dice.IntN(2)]
	removes := dice.IntN(2) == 0 // a NAT removes its flows when the address leaves
	t.Logf("%s, deletes=%s, removes %t", mode, deletes, removes)
	for i := range hosts {
		c, kernel, m := r.prepare(i, mapwatch.Shape{ValueBytes: 24})
		l := r.prepareLastingOf(c, kernel, m)
		f := newFieldHost(&l.config, time.Duration(1+i*99)*time.Hour, map[string]int{"eth0": 2})
		o := &l.config.Maps[0].MapOptions
		o.Apply, o.Deletes, o.Refresh, o.Expire = ApplyTakeover, deletes, 15*time.Second, 2*time.Minute
		l.config.Capture = mode
		l.up()
		f.rigNode = l.rigNode
		hosts[i] = &host{&tracker{fieldHost: f, timeout: time.Minute}, l}
	}
	pass(5 * time.Second)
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
	hosts[0].give(t, RoleActive)
	hosts[1].give(t, RoleStandby)
	for second := range 1200 {
		h := hosts[at]
		for range dice.IntN(4) {
			id := uint32(dice.IntN(12))
			f, key, now := flows[id], conntrackKey(id, 2), h.uptime()
			c, known := h.sees(id, 2)
			switch {
			case f == nil || time.Since(f.used) > 30*time.Second: // it may have ended
				f = &flow{}
				flows[id] = f
			case !known && f.used.Before(moved.Add(-3*time.Second)), !known && f.used.After(moved):
				fail("host %d lacks flow %d, last used %v ago", at, id, time.Since(f.used))
			case known && c.state < f.state && (f.changed.Before(moved.Add(-3*time.Second)) || f.changed.After(moved)):
				fail("host %d has state %d of flow %d, which had %d %v ago", at, c.state, id, f.state, time.Since(f.changed))
			}
			if !known || f.state == 0 || dice.IntN(3) == 0 {
				c.state++
				f.changed = time.Now()
				note("flow %d: %d on %d, known %t", id, c.state, at, known)
			}
			f.state, f.used = c.state, time.Now()
			c.lastSeen, c.seconds, c.packets, c.ifindex = uint64(now), uint32(now.Seconds()), c.packets+1, 2
			write := func() error { return h.m.Write(key, c.bytes(), 0) }
			if known {
				write = func() error { return h.m.Poke(key, c.bytes()) }
			}
			if err := write(); err != nil {
				t.Fatal(err)
			}
		}
		pass(time.Second)
		if second%10 == 0 {
			for _, h := range hosts {
				h.collect(t)
			}
		}
		switch dice.IntN(60) {
		case 0, 1: // in order
			note("move in order from %d", at)
			pass(time.Duration(dice.IntN(3000)) * time.Millisecond)
			hosts[at].give(t, RoleStandby)
			if removes {
				for key := range hosts[at].m.Content() {
					if err := hosts[at].m.Remove([]byte(key), 0); err != nil {
						t.Fatal(err)
					}
				}
			}
			at, moved = 1-at, time.Now()
			hosts[at].give(t, RoleActive)
		case 2: // the old host notices later
			note("move from %d", at)
			at, moved = 1-at, time.Now()
			hosts[at].give(t, RoleActive)
			pass(time.Duration(dice.IntN(1000)) * time.Millisecond)
			hosts[1-at].give(t, RoleStandby)
		case 3: // an agent restarts
			i, kill := dice.IntN(2), dice.IntN(2) == 0
			note("restart of %d, kill %t", i, kill)
			moved = time.Now()
			hosts[i].l.down(kill)
			pass(time.Duration(dice.IntN(2000)) * time.Millisecond)
			hosts[i].l.up()
			hosts[i].rigNode = hosts[i].l.rigNode
			pass(2 * time.Second)
		}
	}
	pass(6 * time.Minute)
	for i, h := range hosts {
		if n := len(h.m.Content()); n > 0 {
			fail("host %d has %d flows, and none is used", i, n)
		}
	}
}
