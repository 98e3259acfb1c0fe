package ports

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/portlist"
)

// wantFree checks that a list has each port below size once, except for those in use.
func wantFree(t *testing.T, list portlist.List, size uint32, inUse ...uint32) {
	t.Helper()
	var want [][]byte
	for n := range size {
		if !slices.Contains(inUse, n) {
			want = append(want, port(n))
		}
	}
	got := list.Free()
	slices.SortFunc(want, slices.Compare)
	if slices.SortFunc(got, slices.Compare); !slices.EqualFunc(got, want, slices.Equal) {
		t.Errorf("free are %x, want all of %d but %d", got, size, inUse)
	}
}

// The port of a remote connection is not free until the connection is deleted, whether its entry is
// written or held on standby. Close releases only the ports of held entries.
func TestPoolFollowsRemoteConnections(t *testing.T) {
	for _, listType := range portlist.Types() {
		for _, standby := range []bool{false, true} {
			t.Run(fmt.Sprint(listType, "/standby=", standby), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					h := newHost(t)
					list := portlist.Add(t, h.kernel, listType, 4, 10, 10)
					h.state.Standby = standby
					h.open(portlist.Pin + "=key")
					h.maintain()
					h.receive(3)
					h.receive(7)
					h.maintain()
					wantFree(t, list, 10, 3, 7)
					h.receiveDelete(3)
					h.maintain()
					wantFree(t, list, 10, 7)
					if err := h.Problem(); err != nil || !h.Settled() {
						t.Errorf("settled: %v, problem: %v", h.Settled(), err)
					}
					if h.must(h.Close()); standby {
						wantFree(t, list, 10)
					} else {
						wantFree(t, list, 10, 7)
					}
				})
			})
		}
	}
}

// Once remote connections stop arriving, their ports are removed even from far back in the queue,
// without a call of Maintain.
func TestIdlePoolIsSwept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(t)
		list := portlist.Add(t, h.kernel, mapwatch.TypeQueue, 4, 200, 200)
		h.open(portlist.Pin + "=key")
		h.maintain()
		var inUse []uint32
		for n := range uint32(batchSize) {
			inUse = append(inUse, 100+n)
			h.receive(100 + n)
		}
		h.Call(func() { wantFree(t, list, 200) })
		time.Sleep(2 * idleAfter)
		h.Call(func() { wantFree(t, list, 200, inUse...) })
	})
}

// If the list still has the ports of local connections, validation concludes that the option names
// the wrong bytes.
func TestPoolValidation(t *testing.T) {
	for _, popped := range []bool{true, false} {
		h := newHost(t)
		list := portlist.Add(t, h.kernel, mapwatch.TypeQueue, 4, 100, 100)
		h.open(portlist.Pin + "=key")
		h.maintain()
		for n := range uint32(minSamples) {
			if popped {
				_, err := list.Pop()
				h.must(err)
			}
			h.must(h.connections.Insert(port(n), port(n), 0))
			h.merge(crdt.Entry{Key: port(n), Value: port(n)}, h.state.Self)
		}
		h.maintain()
		if err := h.Problem(); (err == nil) != popped || err != nil && !strings.Contains(err.Error(), "still has the ports") {
			t.Errorf("the program pops its ports: %v; the problem is %v", popped, err)
		}
	}
}

// Two connections share a port. A cleanup deletes one of them and releases the port before the
// agent has noticed the sharing, and the agent undoes the delete. The port must stay in use when
// only one connection ends.
func TestSharedPortReleasedByCleanup(t *testing.T) {
	for _, listType := range portlist.Types() {
		synctest.Test(t, func(t *testing.T) {
			h := newHost(t)
			list := portlist.Add(t, h.kernel, listType, 4, 10, 10)
			h.open(portlist.Pin + "=value")
			h.maintain()
			h.receive(3)
			h.maintain()
			second := crdt.Entry{Key: port(103), Value: port(3)}
			h.merge(second, "other")
			h.must(h.connections.Remove(second.Key, 0))
			h.must(list.Push(port(3)))
			h.merge(second, "other")
			h.maintain()
			h.receiveDelete(103)
			h.maintain()
			h.maintain()
			wantFree(t, list, 10, 3)
			h.receiveDelete(3)
			h.maintain()
			h.maintain()
			wantFree(t, list, 10)
		})
	}
}

// After a restart, an entry can be held on standby although the kernel map has its element. The
// port must stay in use when the entry stops being held, and when the agent stops.
func TestHeldEntryWithAnElement(t *testing.T) {
	for name, end := range map[string]func(h *host){
		"no longer held":  func(h *host) { h.state.Standby, h.state.Held = false, 0; h.maintain() },
		"the agent stops": func(h *host) { h.must(h.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := newHost(t)
				list := portlist.Add(t, h.kernel, mapwatch.TypeQueue, 4, 10, 10)
				h.state.Standby = true
				h.open(portlist.Pin + "=key")
				h.maintain()
				h.receive(3)
				h.must(h.connections.Write(port(3), port(3), 0))
				h.maintain()
				end(h)
				wantFree(t, list, 10, 3)
			})
		})
	}
}
