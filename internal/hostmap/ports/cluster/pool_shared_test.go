package cluster

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// sharingRouter is a host with a NAT whose keys include the client, so two hosts can allocate the
// same port without noticing.
type sharingRouter struct {
	*nodetest.Host
	ports *fake.Map
}

const sharedPorts = 8

func addSharingRouter(r *nodetest.Rig, free string) *sharingRouter {
	c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 100})
	c.Maps[0].Free = nodetest.PortsPin + "=" + free
	h := &sharingRouter{Host: r.HostOf(c, kernel, m)}
	h.ports = kernel.AddMap(mapwatch.Shape{Target: nodetest.PortsPin, Type: mapwatch.TypeQueue, ValueBytes: 2, MaxEntries: 2 * sharedPorts})
	for port := range uint16(sharedPorts) {
		if err := h.ports.Push(binary.LittleEndian.AppendUint16(nil, port)); err != nil {
			r.T.Fatal(err)
		}
	}
	h.Up()
	return h
}

// connect begins a connection, and returns nil if no port is free.
func (h *sharingRouter) connect(t *testing.T, client uint16) (key []byte) {
	t.Helper()
	port, err := h.ports.Pop()
	if errors.Is(err, mapwatch.ErrNotFound) {
		return nil
	}
	key = append(binary.LittleEndian.AppendUint16(nil, client), port...)
	if err := errors.Join(err, h.Map.Insert(key, append(port, 0, 0), 0)); err != nil {
		t.Fatal(err)
	}
	return key
}

// end ends a connection that this host has, whichever one began it.
func (h *sharingRouter) end(t *testing.T, key []byte) {
	t.Helper()
	if errors.Is(h.Map.Remove(key, 0), mapwatch.ErrNotFound) {
		return
	}
	if err := h.ports.Push(key[2:]); err != nil {
		t.Error(err)
	}
}

// check verifies that each port is either in use or free, and is in the free list at most once.
func (h *sharingRouter) check(t *testing.T, when string) {
	t.Helper()
	seen := make(map[string]int)
	for key := range h.Map.Content() {
		seen[key[2:]] = 1
	}
	for _, port := range h.ports.Free() {
		seen[string(port)]++
	}
	for port, n := range seen {
		if n != 1 {
			t.Errorf("%s: %s has port %x %d times", when, h.Config.Node, port, n)
		}
	}
	if len(seen) != sharedPorts {
		t.Errorf("%s: %s has %d ports, want %d", when, h.Config.Node, len(seen), sharedPorts)
	}
}

// TestFreePortOfTwoHosts lets two hosts allocate the same port, and ends one connection on its own
// host. That host must not allocate the port again while the other host uses it.
func TestFreePortOfTwoHosts(t *testing.T) {
	for _, free := range []string{"key[2:4]", "value[0:2]"} {
		t.Run(free, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := addSharingRouter(r, free), addSharingRouter(r, free)
				nodetest.Pass(5 * time.Second)
				mine, theirs := a.connect(t, 1), b.connect(t, 2)
				if !slices.Equal(mine[2:], theirs[2:]) {
					t.Fatalf("the hosts gave out ports %x and %x, want one", mine[2:], theirs[2:])
				}
				nodetest.Pass(3 * time.Second)
				a.end(t, mine)
				nodetest.Pass(3 * time.Second)
				a.check(t, "while the other one goes on")
				b.check(t, "while its own goes on")
				b.end(t, theirs)
				nodetest.Pass(5 * time.Second)
				a.check(t, "when both have ended")
				b.check(t, "when both have ended")
			})
		})
	}
}

// TestFreePortsOfTwoHosts checks that the port lists stay right while connections begin on both
// hosts with the same few ports, and end on either.
func TestFreePortsOfTwoHosts(t *testing.T) {
	need.Long(t)
	for seed := range nodetest.Seeds(100) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				dice := rand.New(rand.NewPCG(seed, 1))
				free := []string{"key[2:4]", "value[0:2]"}[seed%2]
				r := nodetest.New(t, seed, simnet.Link{Delay: time.Millisecond})
				hosts := []*sharingRouter{addSharingRouter(r, free), addSharingRouter(r, free)}
				nodetest.Pass(5 * time.Second)
				var keys [][]byte
				for client := range uint16(150) {
					h := hosts[dice.IntN(2)]
					if at := dice.IntN(sharedPorts); at < len(keys) {
						h.end(t, keys[at])
						keys = slices.Delete(keys, at, at+1)
					} else if key := h.connect(t, client); key != nil {
						keys = append(keys, key)
					}
					if dice.IntN(3) == 0 {
						nodetest.Pass(time.Duration(dice.IntN(1500)) * time.Millisecond)
					}
					if dice.IntN(20) == 0 {
						nodetest.Pass(5 * time.Second)
						for _, h := range hosts {
							h.check(t, fmt.Sprintf("after %d steps", client))
						}
						if t.Failed() {
							return
						}
					}
				}
			})
		})
	}
}
