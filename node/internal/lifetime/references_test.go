package lifetime_test

import (
	"encoding/binary"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const bindingsPin = "/sys/fs/bpf/bindings"

// bindingNAT is a NAT whose connections all depend on one element, the binding, which holds their
// count. The timer of the last connection frees the binding.
type bindingNAT struct {
	*nodetest.Member
	bindings *fake.Map
	booted   time.Time
	counting sync.Mutex // timers that are due together fire in parallel
}

var theBinding = []byte{1, 1, 1, 1}

func addBindingNAT(t *testing.T, r *nodetest.Rig, apply node.Apply, field string) *bindingNAT {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 4, ValueBytes: 16})
	h := &bindingNAT{booted: time.Now().Add(-time.Hour), bindings: kernel.AddMap(mapwatch.Shape{Target: bindingsPin, KeyBytes: 4, ValueBytes: 16})}
	c.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(h.booted)}, nil }
	c.Maps = []node.MapConfig{{Name: "bindings", Target: bindingsPin, MapOptions: node.MapOptions{Fields: field, Apply: apply}}, {Name: "flows", Target: nodetest.Pin, MapOptions: node.MapOptions{
		Fields: "value[0:8]: time\nvalue[8:12]: local", Deletes: node.DeletesNewest, Refresh: 10 * time.Second, Timer: nodetest.NATTimeout, Expire: 10 * time.Minute, Apply: apply, Keeps: "bindings=value[12:16]"}}}
	m.OnTimer(func(_, _ []byte) { h.count(t, -1) })
	h.Member = r.Start(c, kernel, m)
	return h
}

// references returns the count in the binding, or -1 if there is no binding.
func (h *bindingNAT) references() int {
	if value, there := h.bindings.Get(theBinding); there {
		return int(int32(binary.NativeEndian.Uint32(value[4:])))
	}
	return -1
}

func (h *bindingNAT) count(t *testing.T, by int) {
	h.counting.Lock()
	defer h.counting.Unlock()
	write, n := h.bindings.Poke, h.references()
	if n < 0 {
		write, n = func(key, value []byte) error { return h.bindings.Write(key, value, 0) }, 0
	}
	if n+by <= 0 {
		_ = h.bindings.Remove(theBinding, 0) // The binding may be gone already.
	} else if err := write(theBinding, append(binary.NativeEndian.AppendUint32([]byte("port"), uint32(n+by)), "trailing"...)); err != nil {
		t.Error(err)
	}
}

// flow passes packets of these connections for a while. It begins the connections that the host
// does not know.
func (h *bindingNAT) flow(t *testing.T, d time.Duration, ids ...uint32) {
	for began := time.Now(); time.Since(began) < d; nodetest.Pass(time.Second) {
		for _, id := range ids {
			key := binary.NativeEndian.AppendUint32(nil, id)
			value := append(binary.NativeEndian.AppendUint64(nil, uint64(time.Since(h.booted))), 0, 0, 0, 0, 1, 1, 1, 1)
			_, known := h.Map.Get(key)
			if !known {
				h.count(t, 1)
				_ = h.Map.Write(key, value, 0)
			}
			if err := h.Map.Poke(key, value); err != nil {
				t.Fatal(err)
			}
			// A copy of another host's element has no timer at first, so this may fail.
			_ = h.Map.StartTimer(key, nodetest.NATTimeout, !known)
		}
	}
}

// TestReferences checks that each host's reference count matches its connections. The program's
// timers decrement the count even on a host without packets, and the agent's timer deletes a
// connection without decrementing it. The test also covers a takeover.
func TestReferences(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := addBindingNAT(t, r, "", "value[4:8]: local references"), addBindingNAT(t, r, "", "value[4:8]: local references")
		want := func(n int, when string, hosts ...*bindingNAT) {
			t.Helper()
			for _, h := range hosts {
				if got := h.references(); got != n {
					t.Fatalf("%s, %s counts %d references, want %d", when, h.Name, got, n)
				}
			}
		}
		nodetest.Pass(5 * time.Second)
		a.flow(t, time.Second, 1, 2, 3)
		want(3, "at the start", a, b)
		for range 100 {
			b.flow(t, time.Second, 1, 2, 3)
			nodetest.Pass(10 * time.Millisecond)
			want(3, "after a move", a, b)
		}
		b.flow(t, 2*nodetest.NATTimeout+30*time.Second, 1, 2)
		want(2, "when the agent's timer has ended a connection", a, b)
		a.flow(t, time.Second, 4)
		want(3, "with a new connection of the other host", a, b)
		b.flow(t, nodetest.NATTimeout+30*time.Second, 1, 2)
		want(2, "when the program has ended that", a, b)

		c := addBindingNAT(t, r, node.ApplyTakeover, "value[4:8]: local references")
		b.flow(t, 10*time.Second, 1, 2)
		if _, err := c.SetRole(t.Context(), node.RoleActive); err != nil {
			t.Fatal(err)
		}
		want(2, "at a takeover", c)
		nodetest.Pass(15 * time.Minute)
		want(-1, "after all packets", a, b, c)
	})
}

func TestReferencesNeedKeeps(t *testing.T) {
	c := node.DefaultConfig()
	c.Maps = []node.MapConfig{{Name: "bindings", Target: bindingsPin, MapOptions: node.MapOptions{Fields: "value[4:8]: local references"}}}
	if faults := option.LinkFaults(c.Maps); len(faults) != 1 || !strings.Contains(faults[0].Err.Error(), "(keeps)") {
		t.Error(faults)
	}
}

// TestReferencesOfOneHostStay checks that the agent leaves a count alone while only connections of
// this host use the binding, so a wrong field cannot harm the host that carries the traffic.
func TestReferencesOfOneHostStay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := addBindingNAT(t, r, "", "value[4:8]: local references"), addBindingNAT(t, r, "", "value[4:8]: local references")
		nodetest.Pass(5 * time.Second)
		a.flow(t, time.Second, 1, 2, 3)
		a.count(t, 5) // Simulate a program whose field is not really a reference count.
		a.flow(t, 2*nodetest.NATTimeout+30*time.Second, 1, 2)
		if a.references() != 7 || b.references() != 2 {
			t.Errorf("after a connection has ended, the hosts count %d and %d, want 7 and 2", a.references(), b.references())
		}
		a.count(t, -6)
		if a.flow(t, 5*time.Second, 1, 2, 4); a.references() != 2 {
			t.Errorf("after a connection has begun, the active host counts %d, want 2", a.references())
		}
	})
}
