package gossip

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/test/need"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

// TestEndlessMembersAreBounded: whoever has the key makes up members, which live or
// die at once. So many are taken in and no more, and in the end all are forgotten.
func TestEndlessMembersAreBounded(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		b := w.start("b", addrB, seeds(addrA))
		within(t, 3*time.Second, "ready", ready(a, b))
		bad, err := w.net.Listen(addrC)
		if err != nil {
			t.Fatal(err)
		}
		defer bad.Shutdown()
		send := func(m []byte) {
			if _, err := bad.WriteTo(append(label(), m...), addrA); err != nil {
				t.Fatal(err)
			}
		}
		records := func() int {
			a.Cluster.mu.Lock()
			defer a.Cluster.mu.Unlock()
			return len(a.members.byName)
		}
		const names = 3 * maxGone
		top := 0
		for i := range names {
			m := inventedIn(a.Cluster, i)
			send(aliveMessage(m, []byte{10, 1, byte(i >> 8), byte(i)}, 9))
			send(aliveMessage(inventedIn(a.Cluster, names+i), bytes.Repeat([]byte{1}, 1000), 9))
			<-time.After(2 * time.Millisecond)
			send(deadMessage(m.Name()))
			<-time.After(2 * time.Millisecond)
			top = max(top, records())
		}
		taken := len(a.net.me().list.Members())
		t.Logf("%d members were made up; %d records at most, memberlist has %d alive", names, top, taken)
		if top > maxGone+16 {
			t.Errorf("%d records of members that never were", top)
		}
		for _, m := range a.Members() {
			if len(m.Addr) > 64 {
				t.Errorf("member %s has an address of %d bytes", m.Node, len(m.Addr))
			}
		}
		c := len(a.Members())
		<-time.After(reapTime)
		send(aliveMessage(inventedIn(a.Cluster, 1<<20), []byte{10, 2, 0, 1}, 9))
		within(t, time.Second, "new members are taken in again", func() bool { return stateOf(a, invented(1<<20).Node) == StateAlive })
		t.Logf("%d were told of", c)
		b.put("flows", key(1), value(1))
		within(t, 5*time.Second, "still at work", same("flows", a, b))
	})
}

// TestLivingMembersAreBounded: more than maxMembers are not taken in, and those that
// are known already still are.
func TestLivingMembersAreBounded(t *testing.T) {
	c := newCluster(DefaultConfig(), nil)
	for i := range maxMembers - 1 {
		c.members.byName[invented(i).Name()] = &member{state: StateAlive}
	}
	node := func(i int) *memberlist.Node {
		m := inventedIn(c, i)
		return &memberlist.Node{Name: m.Name(), Addr: net.IPv4(10, 0, 0, 1), Meta: m.Encode()}
	}
	d := c.newDelegate(c.net.me())
	if err := d.NotifyAlive(node(maxMembers)); err != nil {
		t.Errorf("the last one: %v", err)
	}
	c.members.byName["one more"] = &member{state: StateSuspect}
	if err := d.NotifyAlive(node(maxMembers)); err == nil {
		t.Error("one too many is taken in")
	}
	if err := d.NotifyAlive(node(1)); err != nil {
		t.Errorf("one that is known: %v", err)
	}
	if err := d.NotifyMerge([]*memberlist.Node{{Name: invented(1).Name(), Addr: make([]byte, 1000), Meta: invented(1).Encode()}}); err == nil {
		t.Error("an address of 1000 bytes is taken")
	}
}

// TestToldMapsAreBounded: of what members tell of maps that are not here the names
// are kept, of so many.
func TestToldMapsAreBounded(t *testing.T) {
	need.Long(t)
	if !alone(t) {
		return
	}
	virtual(t, lan, func(t *testing.T, w *world) {
		a := w.start("a", addrA, nil)
		before := liveHeap()
		const members = 2 * maxForeign / wire.MaxMaps
		var marks []crdt.Mark
		for i := range 200 {
			marks = append(marks, crdt.Mark{Member: fmt.Sprintf("m%d", i)})
		}
		a.Cluster.mu.Lock()
		for n := range members {
			m := invented(n)
			p := a.dispatcher.newPeer(m, memberlist.Node{Name: m.Name(), Addr: net.IPv4(10, 0, 0, 1)}, new(antientropy.Slack))
			a.members.byName[m.Name()] = &member{Meta: m, name: m.Name(), state: StateAlive, peer: p}
		}
		a.Cluster.mu.Unlock()
		peers, dice := a.roster.peers(), rand.New(rand.NewPCG(testseed.Base(), 0))
		for _, p := range peers {
			told := wire.State{Order: 1, Maps: []wire.MapState{{Map: flows}}}
			for range wire.MaxMaps - 1 {
				told.Maps = append(told.Maps, wire.MapState{Map: Map{Name: fmt.Sprintf("%x", dice.Uint64()), Type: "hash", KeyBytes: 1},
					Progress: crdt.Report{Marks: append([]crdt.Mark(nil), marks...)}, Room: Room{MaxEntries: 1, Waiting: 1}})
			}
			a.reports.learn(p, told)
		}
		grown := liveHeap() - before
		kept := 0
		a.Cluster.mu.Lock()
		for _, p := range peers {
			r := a.members.byName[p.name]
			kept += len(r.report.maps)
			if !r.shares(a.maps.find("flows")) {
				t.Errorf("the map that %s has in common is not kept", p.Node)
			}
			p.cancel()
			delete(a.members.byName, p.name)
		}
		a.Cluster.mu.Unlock()
		t.Logf("of %d maps %d are kept, in %.1f MiB", members*wire.MaxMaps, kept, grown)
		if kept > maxForeign+members || grown > 64 {
			t.Errorf("%d maps kept, %.1f MiB", kept, grown)
		}
	})
}

func TestInboxesTogetherAreBounded(t *testing.T) {
	var waiting atomic.Int64
	var all []*inbox
	sum := 0
	for range 4 * maxWaitingBytes / maxInboxBytes {
		in := newInbox(maxInboxBytes, &waiting)
		for in.put(wire.Frame{Bytes: 100 << 10}) {
			sum += 100 << 10
		}
		if !in.put(wire.Frame{Bytes: 1 << 10}) && in.bytes == 0 {
			t.Error("an empty inbox refuses a small frame")
		}
		all = append(all, in)
	}
	if most := maxWaitingBytes + len(all)*freeInboxBytes; sum > most {
		t.Errorf("%d MiB wait, want at most %d", sum>>20, most>>20)
	}
	for i, in := range all {
		if i%2 == 0 {
			in.discard()
			if in.put(wire.Frame{Bytes: 1}) {
				t.Error("a discarded inbox takes a frame")
			}
			continue
		}
		for {
			if _, ok := in.take(); !ok {
				break
			}
		}
	}
	if n := waiting.Load(); n != 0 {
		t.Errorf("%d bytes are still counted", n)
	}
}

// lockedLog fails the test where a line is written with the cluster's lock held.
type lockedLog struct {
	slog.Handler
	t       *testing.T
	cluster *Cluster
	lines   int
}

func (l *lockedLog) Enabled(context.Context, slog.Level) bool { return true }

func (l *lockedLog) Handle(_ context.Context, r slog.Record) error {
	l.lines++
	if !l.cluster.mu.TryLock() {
		l.t.Errorf("%q is logged under the lock", r.Message)
		return nil
	}
	l.cluster.mu.Unlock()
	return nil
}

// TestStrangersFramesAreLoggedUnlocked: of one that becomes a member, and whose
// frames from before are broken.
func TestStrangersFramesAreLoggedUnlocked(t *testing.T) {
	log := &lockedLog{t: t}
	cfg := DefaultConfig()
	cfg.Logger = slog.New(log)
	c := newCluster(cfg, nil)
	log.cluster = c
	m := invented(1)
	p := c.dispatcher.newPeer(m, memberlist.Node{Addr: net.IPv4(10, 0, 0, 1)}, new(antientropy.Slack))
	defer p.cancel()
	c.life.running.Store(true)
	for _, k := range []wire.Kind{wire.KindAck, wire.KindGoodbye} {
		c.receiver.deliver(bare(k, m.Name(), 1, 0xc1)) // no value of msgpack begins with this byte
	}
	c.mu.Lock()
	c.receiver.admitLocked(p)
	c.mu.Unlock()
	if log.lines != 2 || c.counters.malformed.Load() != 2 || len(c.receiver.strangers) != 0 {
		t.Errorf("%d lines, %d malformed frames, %d strangers; want 2, 2, 0", log.lines, c.counters.malformed.Load(), len(c.receiver.strangers))
	}
}
