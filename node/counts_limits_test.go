package node_test

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// limiter is a program that counts each client's packets in windows. Its value is a time and a counter.
type limiter struct {
	mapType string
	window  time.Duration
	keeps   string // "start" or "end" of the window in the value, or its "number" in the key
}

// hosts returns hosts that run the program. Their agents are not up yet.
func (p limiter) hosts(r *nodetest.Rig, n int) (hosts []*nodetest.Host) {
	for i := range n {
		l := prepareCounting(r, i, p.mapType)
		if l.Config.Maps[0].Fields = "value[8:16]: count"; p.keeps != "number" {
			l.Config.Maps[0].Fields += " since value[0:8]"
		}
		hosts = append(hosts, l)
	}
	return hosts
}

// tally is a counter that the program has read, and the start of the counter's window.
type tally struct {
	packets uint64
	start   time.Time
}

// packet runs the program for one packet. It returns the client's counter before and after.
func (p limiter) packet(t *testing.T, l *nodetest.Host, client int) (before, after tally) {
	t.Helper()
	// Hosts have different uptimes.
	now := uint64(time.Now().UnixNano()) + uint64(l.Config.Bind.Addr().As4()[3])*uint64(400*time.Hour)
	cpu, key, ahead := client%max(l.Map.Shape().CPUs, 1), countedKey(client), uint64(0)
	switch p.keeps {
	case "end":
		ahead = uint64(p.window)
	case "number":
		key = countedKey(client + 4*int(time.Now().UnixNano()/int64(p.window)%16))
	}
	if _, there := l.Map.Get(key); !there {
		if err := l.Map.Write(key, make([]byte, 16), uint32(cpu)); err != nil {
			t.Fatal(err)
		}
	}
	element, _ := l.Map.Get(key)
	value := l.Map.Shape().Slot(element, cpu)
	read := func() tally {
		if p.keeps == "number" {
			return tally{binary.NativeEndian.Uint64(value[8:]), time.Now().Truncate(p.window)}
		}
		age := time.Duration(now + ahead - binary.NativeEndian.Uint64(value))
		return tally{binary.NativeEndian.Uint64(value[8:]), time.Now().Add(-age)}
	}
	if before = read(); time.Since(before.start) >= p.window {
		binary.NativeEndian.PutUint64(value, now+ahead)
		clear(value[8:])
	}
	binary.NativeEndian.PutUint64(value[8:], read().packets+1)
	if err := l.Map.Poke(key, element); err != nil {
		t.Fatal(err)
	}
	return before, read()
}

// TestNeverCountedTwice checks the invariant of a rate limit that hosts share: no counter on any
// host exceeds the packets that the client has sent to all hosts during that counter's window. So a
// client that stays under a limit in every interval of the window's length is never over the limit.
// The invariant also covers a window that has ended, because some programs judge a window when they
// start the next one.
func TestNeverCountedTwice(t *testing.T) {
	need.Long(t)
	var programs []limiter
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypePerCPUHash} {
		programs = append(programs, limiter{mapType, time.Second, "start"}, limiter{mapType, 4 * time.Second, "end"})
	}
	programs = append(programs, limiter{mapwatch.TypeHash, 10 * time.Second, "number"}, limiter{mapwatch.TypePerCPUHash, 10 * time.Second, "number"})
	for s := range seed.Range(uint64(len(programs))) {
		p := programs[s%uint64(len(programs))]
		t.Run(fmt.Sprint("seed ", s, " ", p), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { countThroughFaults(t, p, s) })
		})
	}
}

// countThroughFaults checks the invariant of TestNeverCountedTwice in one random scenario, while
// clients move and hosts fail.
func countThroughFaults(t *testing.T, p limiter, s uint64) {
	random := rand.New(rand.NewPCG(s, 0))
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	r := nodetest.New(t, s, simnet.Link{Delay: time.Millisecond})
	hosts := p.hosts(r, 3)
	takeover := p.keeps != "number" && random.IntN(3) == 0
	for _, l := range hosts {
		offset := upTo(4*time.Second) >> (4 * random.IntN(3))
		l.Config.Now = func() time.Time { return time.Now().Add(offset) }
		if random.IntN(2) == 0 {
			l.Config.Capture = mapwatch.ModeScan
		}
		if takeover {
			l.Config.Maps[0].Apply = node.ApplyTakeover
		}
		l.Up()
	}
	nodetest.Pass(3 * time.Second)

	type client struct {
		at   []*nodetest.Host // the hosts that get its packets
		rate float64          // packets a second
		sent []time.Time
	}
	clients := make([]client, 4)
	const tick = 10 * time.Millisecond
	traffic := func(d time.Duration) {
		for end := time.Now().Add(d); time.Now().Before(end); nodetest.Pass(tick) {
			for i := range clients {
				c := &clients[i]
				if c.at == nil || random.IntN(300) == 0 {
					first := random.IntN(len(hosts))
					c.at, c.rate = slices.Concat(hosts, hosts)[first:][:1+random.IntN(3)], []float64{0.5, 5, 30, 100}[random.IntN(4)]
				}
				if random.Float64() >= c.rate*tick.Seconds() {
					continue
				}
				l := c.at[random.IntN(len(c.at))]
				c.sent = append(c.sent, time.Now())
				before, after := p.packet(t, l, i)
				for _, got := range []tally{before, after} {
					from, _ := slices.BinarySearchFunc(c.sent, got.start, time.Time.Compare)
					to, _ := slices.BinarySearchFunc(c.sent, got.start.Add(p.window), time.Time.Compare)
					if got.packets > uint64(to-from) {
						t.Fatalf("at %v, %s counts %d packets of client %d in the window that began %v ago; the client sent %d",
							time.Now().UTC().Format(time.TimeOnly), l.Config.Node, got.packets, i, time.Since(got.start), to-from)
					}
				}
			}
		}
	}
	for range 8 { // over before the number of a window recurs
		l := hosts[random.IntN(len(hosts))]
		if takeover {
			role := []node.Role{node.RoleActive, node.RoleActive, node.RoleStandby}[random.IntN(3)]
			go l.SetRole(t.Context(), role) //nolint:errcheck // a fault may interrupt it
		}
		traffic(upTo(5 * time.Second))
		lasts := upTo(4 * time.Second)
		switch fault := random.IntN(7); fault {
		case 0:
			r.Net.SetLink(simnet.Link{Delay: upTo(200 * time.Millisecond), Loss: 0.2, Duplicate: 0.1, Reorder: 0.3, Hold: 2 * time.Second})
			traffic(lasts)
			r.Net.SetLink(simnet.Link{Delay: time.Millisecond})
		case 1:
			r.Net.Stall(l.Addr)
			traffic(lasts)
			r.Net.Resume(l.Addr)
		case 2:
			for _, other := range hosts {
				r.Net.Partition([]string{l.Addr}, []string{other.Addr})
			}
			traffic(lasts)
			r.Net.Heal()
		default: // the program goes on without its agent
			l.Down(true)
			if fault == 3 || fault == 4 {
				l.Disk = fakefs.New()
			}
			if fault == 4 || fault == 5 {
				l.Map = l.Kernel.AddMap(l.Map.Shape())
			}
			traffic(lasts)
			l.Up()
		}
	}
}

// passed returns how many packets hosts let through, as a multiple of the limit, if a client sends
// over times the limit at random moments to random hosts.
func (p limiter) passed(t *testing.T, hosts int, limit uint64, over float64, windows int) (times float64) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(seed.Base(), 0))
		all := p.hosts(nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond}), hosts)
		for _, l := range all {
			l.Up()
		}
		nodetest.Pass(3 * time.Second)
		begin, passed := time.Now().Add(p.window+3*time.Second), 0
		for time.Since(begin) < time.Duration(windows)*p.window {
			if _, got := p.packet(t, all[random.IntN(hosts)], 1); got.packets <= limit && time.Now().After(begin) {
				passed++
			}
			nodetest.Pass(time.Duration(random.ExpFloat64() * float64(p.window) / over / float64(limit)))
		}
		times = float64(passed) / float64(windows) / float64(limit)
	})
	return times
}

// TestSharedLimit checks that the hosts together enforce a client's limit as closely as
// docs/contributing/benchmarks.md says.
func TestSharedLimit(t *testing.T) {
	need.Long(t)
	for _, c := range []struct {
		limiter
		hosts      int
		over, want float64
	}{
		{limiter{mapwatch.TypeLRUHash, time.Second, "end"}, 2, 1.5, 1.10},
		{limiter{mapwatch.TypeHash, time.Second, "start"}, 3, 3, 1.25},
		{limiter{mapwatch.TypePerCPUHash, 10 * time.Second, "start"}, 2, 3, 1.10},
	} {
		if got := c.passed(t, c.hosts, 100, c.over, 4+int(8*time.Second/c.window)); got > c.want {
			t.Errorf("%v on %d hosts, %v times the limit: %.2f times the limit passes, want at most %.2f", c.limiter, c.hosts, c.over, got, c.want)
		}
	}
}

// TestDelayedCountsOfFastClock checks that delayed counts from a fast clock are not added to the
// next window. A client leaves a host whose clock is ahead, just as its window ends on the other
// host, so the counts in flight carry times within the next window.
func TestDelayedCountsOfFastClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := limiter{mapwatch.TypeHash, time.Second, "end"}
		hosts := p.hosts(nodetest.New(t, 1, simnet.Link{Delay: 200 * time.Millisecond}), 2)
		left, stays := hosts[0], hosts[1]
		left.Config.Now = func() time.Time { return time.Now().Add(3 * time.Second) }
		left.Up()
		stays.Up()
		nodetest.Pass(10 * time.Second)
		const perWindow, windows = 50, 6
		for i := range perWindow * (windows + 1) {
			if i < perWindow*windows {
				p.packet(t, left, 1)
			}
			_, got := p.packet(t, stays, 1)
			if own := uint64(i%perWindow + 1); i >= perWindow*windows && got.packets != own {
				t.Fatalf("after the move, the counter is %d for %d packets", got.packets, own)
			} else if i == perWindow*windows-1 && got.packets == own {
				t.Fatal("before the move, the hosts shared no counts")
			}
			nodetest.Pass(p.window / perWindow)
		}
	})
}

// TestCountsOfForgotten checks that a forgotten member's counts stay in the sums, also on a member
// that never met it.
func TestCountsOfForgotten(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		start := func(i int) *nodetest.Host {
			l := prepareCounting(r, i, "array")
			l.Config.ForgetAfter, l.Config.SyncInterval = 2*time.Minute, 5*time.Second
			l.Up()
			nodetest.Pass(5 * time.Second)
			count(t, l, 1)
			nodetest.Pass(5 * time.Second)
			return l
		}
		first, killed, stopped := start(0), start(1), start(2)
		killed.Down(true)
		stopped.Down(false)
		second := start(3)
		nodetest.Pass(4 * time.Minute)
		third := start(4)
		wantCounted(t, []*nodetest.Host{first, second, third}, 1, counted(5, 5*1500, 0))
		if s, err := third.Status(t.Context()); err != nil || len(s.Members) != 3 {
			t.Errorf("members %+v: %v", s.Members, err)
		}
	})
}
