package profile_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// ciliumFamily has the sizes in which Cilium's maps for IPv4 and IPv6 differ.
type ciliumFamily struct {
	version, addressBytes, snatBytes int
	only                             string // selects address 7
}

func eachCiliumFamily(t *testing.T, test func(*testing.T, *nodetest.Rig, ciliumFamily)) {
	for _, f := range []ciliumFamily{{4, 4, 40, "value[32:36]=7.7.7.7"}, {6, 16, 56, "value[32:48]=707:707:707:707:707:707:707:707"}} {
		t.Run(fmt.Sprint("IPv", f.version), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, nodetest.New(t, 1, simnet.Link{}), f) })
		})
	}
}

func (f ciliumFamily) address(n byte) []byte { return bytes.Repeat([]byte{n}, f.addressBytes) }

// tuple returns the key of a TCP connection or of an SNAT element.
func (f ciliumFamily) tuple(first, second, firstPort, secondPort, flags byte) []byte {
	return slices.Concat(f.address(first), f.address(second), []byte{0, firstPort, 0, secondPort, 6, flags})
}

// ciliumHost has Cilium's maps, below a mount point of its own.
type ciliumHost struct {
	config                        node.Config
	kernel                        *fake.Kernel
	tcp, snat, backends, services *fake.Map
}

// prepareCilium configures the maps for TCP and other protocols, and for cilium-egress then the
// SNAT map.
func prepareCilium(r *nodetest.Rig, i int, f ciliumFamily, profile string) (h ciliumHost) {
	h.config, h.kernel, _ = r.Prepare(i, mapwatch.Shape{})
	h.config.Maps = nil
	add := func(name string, keyBytes, valueBytes int, shared bool) *fake.Map {
		name = fmt.Sprintf(name, f.version)
		pin := fmt.Sprintf("/mount%d/tc/globals/%s", i, name)
		if shared {
			h.config.Maps = append(h.config.Maps, node.MapConfig{Name: name, Target: pin, MapOptions: node.MapOptions{Profile: profile}})
		}
		return h.kernel.AddMap(mapwatch.Shape{Target: pin, Type: mapwatch.TypeLRUHash, KeyBytes: keyBytes, ValueBytes: valueBytes})
	}
	tupleBytes := 2*f.addressBytes + 6
	h.tcp = add("cilium_ct%d_global", tupleBytes, 56, true)
	add("cilium_ct_any%d_global", tupleBytes, 56, true)
	h.snat = add("cilium_snat_v%d_external", tupleBytes, f.snatBytes, profile == "cilium-egress")
	h.backends = add("cilium_lb%d_backends_v3", 4, f.addressBytes+8, false)
	h.services = add("cilium_lb%d_services_v2", f.addressBytes+8, 12, false)
	return h
}

// cleanUp deletes all connections, as Cilium does where they look idle.
func (h ciliumHost) cleanUp(t *testing.T) {
	for _, m := range []*fake.Map{h.tcp, h.snat} {
		for key := range m.Content() {
			if err := m.Remove([]byte(key), 0); err != nil {
				t.Fatal(err)
			}
		}
	}
	nodetest.Pass(time.Minute)
}

// TestCiliumEgress checks that only the three elements of the gateway's connection are replicated,
// and only their owner deletes them.
func TestCiliumEgress(t *testing.T) {
	need.Long(t)
	t.Parallel()
	eachCiliumFamily(t, func(t *testing.T, r *nodetest.Rig, f ciliumFamily) {
		a, b := prepareCilium(r, 0, f, "cilium-egress"), prepareCilium(r, 1, f, "cilium-egress")
		for _, h := range []ciliumHost{a, b} {
			if err := h.config.Validate(); err == nil || !strings.Contains(err.Error(), "'only: value[32:") {
				t.Errorf("without only: %v", err)
			}
			if err := h.config.Maps[2].Set("only", f.only); err != nil {
				t.Fatal(err)
			}
			r.Start(h.config, h.kernel, h.tcp)
			if h.config.Maps = h.config.Maps[1:]; !strings.Contains(fmt.Sprint(h.config.Validate()), "add that map") {
				t.Errorf("without the map for TCP: %v", h.config.Validate())
			}
		}
		nodetest.Pass(5 * time.Second)
		const server, egress, own = 9, 7, 8
		for pod, source := range map[byte]byte{1: egress, 2: own} {
			nodetest.WritePadded(t, a.tcp, f.tuple(pod, server, 80, 40, 0))
			nodetest.WritePadded(t, a.snat, f.tuple(source, server, 50, 80, 1), make([]byte, 32), f.address(pod), []byte{0, 40})
			nodetest.WritePadded(t, a.snat, f.tuple(server, pod, 80, 40, 0), make([]byte, 32), f.address(source), []byte{0, 50})
		}
		want := func(when string, elements ...int) {
			if got := []int{a.tcp.Len(), a.snat.Len(), b.tcp.Len(), b.snat.Len()}; !slices.Equal(got, elements) {
				t.Errorf("%s: the maps have %v elements, want %v", when, got, elements)
			}
		}
		nodetest.Pass(15 * time.Second)
		want("at first", 2, 4, 1, 2)
		b.cleanUp(t)
		want("after the standby's cleanup", 2, 4, 1, 2)
		a.cleanUp(t)
		want("after the owner's cleanup", 0, 0, 0, 0)
	})
}

// TestCiliumDSR checks that only the choice of a backend is replicated, translated to the other
// node's numbers.
func TestCiliumDSR(t *testing.T) {
	need.Long(t)
	eachCiliumFamily(t, func(t *testing.T, r *nodetest.Rig, f ciliumFamily) {
		a, b := prepareCilium(r, 0, f, "cilium-dsr"), prepareCilium(r, 1, f, "cilium-dsr")
		for i, h := range []ciliumHost{a, b} {
			n := byte(1 + i) // also the state and the zone
			for protocol, number := range map[byte]byte{6: n, 17: 3 - n} {
				nodetest.WritePadded(t, h.backends, []byte{number}, f.address(2), []byte{0, 80, protocol, n, 0, 0, n})
				nodetest.WritePadded(t, h.services, append(f.address(7), 0, 80, 0, 0, protocol), make([]byte, 7), []byte{number})
			}
			r.Start(h.config, h.kernel, h.tcp)
		}
		nodetest.Pass(5 * time.Second)
		choice := f.tuple(7, 1, 40, 80, 4)
		nodetest.WritePadded(t, a.tcp, choice, []byte{8: 1, 39: 1, 40: 5})
		nodetest.WritePadded(t, a.tcp, f.tuple(1, 2, 80, 40, 0))
		nodetest.Pass(15 * time.Second)
		b.cleanUp(t)
		if got, _ := b.tcp.Get(choice); !bytes.Equal(got, []byte{8: 2, 39: 2, 55: 0}) || a.tcp.Len() != 2 || b.tcp.Len() != 1 {
			t.Errorf("the other node has %x; the nodes have %d and %d elements", got, a.tcp.Len(), b.tcp.Len())
		}

		later := prepareCilium(r, 2, f, "cilium-dsr")
		later.kernel.AddMap(mapwatch.Shape{Target: later.backends.Shape().Target, KeyBytes: 4, ValueBytes: 32})
		if _, err := node.New(later.config); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "backends_v3: its values have 32 bytes") {
			t.Errorf("with a table of another version: %v", err)
		}
	})
}

// TestCiliumByPattern checks that the SNAT map inherits options from maps that a pattern finds, and
// is opened once, with them.
func TestCiliumByPattern(t *testing.T) {
	eachCiliumFamily(t, func(t *testing.T, r *nodetest.Rig, f ciliumFamily) {
		a, b := prepareCilium(r, 0, f, "cilium-egress"), prepareCilium(r, 1, f, "cilium-egress")
		a.config.Maps[2].Only, b.config.Maps[2].Only = f.only, f.only
		a.config.Maps = a.config.Maps[1:]
		a.config.Maps[0].Name, a.config.Maps[0].Target = "cilium_ct*", "/mount0/tc/globals/cilium_ct*"
		n := r.Start(a.config, a.kernel, a.tcp)
		r.Start(b.config, b.kernel, b.tcp)
		nodetest.Pass(5 * time.Second)
		nodetest.WritePadded(t, a.tcp, f.tuple(1, 9, 80, 40, 0))
		nodetest.WritePadded(t, a.snat, f.tuple(9, 1, 80, 40, 0), make([]byte, 32), f.address(7))
		nodetest.Pass(5 * time.Second)
		if s := n.MapStatus(t); b.tcp.Len() != 1 || b.snat.Len() != 1 || s.IdleTimeout == 0 {
			t.Errorf("%d and %d elements have arrived; map %s has idle-timeout %v", b.tcp.Len(), b.snat.Len(), s.Name, s.IdleTimeout)
		}
	})
}
