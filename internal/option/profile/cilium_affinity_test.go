package profile_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// affinityHost is a DSR node that shares the connections to address 7. Service 1 has that address,
// and service 2 is the node's NodePort. Both have backend 1.
type affinityHost struct {
	ciliumHost
	f        ciliumFamily
	agent    *nodetest.Host
	affinity *fake.Map
}

func prepareAffinity(r *nodetest.Rig, i int, f ciliumFamily) affinityHost {
	h := affinityHost{ciliumHost: prepareCilium(r, i, f, "cilium-dsr"), f: f}
	pin := fmt.Sprintf("/mount%d/tc/globals/cilium_lb%d_affinity", i, f.version)
	h.affinity = h.kernel.AddMap(mapwatch.Shape{Target: pin, Type: mapwatch.TypeLRUHash, KeyBytes: max(f.addressBytes, 8) + 8, ValueBytes: 16})
	address, _ := netip.AddrFromSlice(f.address(7))
	only := fmt.Sprintf("key[%d:%d]=4 and key[0:%d]=%s", 2*f.addressBytes+5, 2*f.addressBytes+6, f.addressBytes, address)
	h.config.Maps = []node.MapConfig{
		{Name: "affinity", Target: pin, MapOptions: node.MapOptions{Profile: "cilium-dsr"}},
		{Target: fmt.Sprintf("/mount%d/tc/globals/cilium_ct*", i), MapOptions: node.MapOptions{Profile: "cilium-dsr", Only: only}},
	}
	h.agent = r.HostOf(h.config, h.kernel, h.affinity)
	nodetest.WritePadded(r.T, h.backends, []byte{1}, f.address(2))
	nodetest.WritePadded(r.T, h.services, h.service(7, 80), []byte{7: 1})
	nodetest.WritePadded(r.T, h.services, h.service(byte(100+i), 80), []byte{7: 2})
	return h
}

func (h affinityHost) service(address, port byte) []byte {
	return append(h.f.address(address), 0, port, 0, 0, 6, 0, 0, 0)
}

func (h affinityHost) stick(t *testing.T, client, service, backend byte) {
	key := make([]byte, max(h.f.addressBytes, 8))
	key[0] = client
	nodetest.WritePadded(t, h.affinity, append(key, 0, service), []byte{8: backend})
}

// wantRows checks whether the host has the service and backend rows that entries refer to. If
// complete is true, the host must be in sync and ready, and pass a rehearsal. Otherwise it must
// fail all three.
func (h affinityHost) wantRows(t *testing.T, when string, complete bool) {
	t.Helper()
	s, _ := h.agent.Status(t.Context())
	ready, why := h.agent.Ready(t.Context())
	r := h.agent.RehearseOne(t, "n0")
	if s.InSync != complete || ready != complete || (r.GoOn == r.Total) != complete {
		t.Fatalf("%s: in sync %v, not ready for %q, rehearsal %+v", when, s.InSync, why, r)
	}
}

// TestAffinityOfNodePort checks that a missing row for another node's NodePort never counts as a
// fault, while a missing service in the shared range does.
func TestAffinityOfNodePort(t *testing.T) {
	need.Long(t)
	t.Parallel()
	eachCiliumFamily(t, func(t *testing.T, r *nodetest.Rig, f ciliumFamily) {
		a, b := prepareAffinity(r, 0, f), prepareAffinity(r, 1, f)
		a.agent.Up()
		b.agent.Up()
		nodetest.Pass(10 * time.Second)
		for client := range byte(10) {
			a.stick(t, client, 2, 1)
			nodetest.Pass(300 * time.Millisecond)
			if s := b.agent.MapStatus(t); s.Entries != int(client)+1 || s.Unresolved+s.PendingApply > 0 || s.Error != "" {
				t.Fatalf("after client %d: %+v", client, s)
			}
		}
		nodetest.Pass(5 * time.Second)
		b.wantRows(t, "without the NodePort", true)
		if q := b.agent.RehearseOne(t, "n0").Questions; !strings.Contains(fmt.Sprint(q), "all entries of n0") {
			t.Errorf("with nothing to count, the rehearsal asks %v", q)
		}

		nodetest.WritePadded(t, a.services, a.service(7, 81), []byte{7: 3})
		a.stick(t, 1, 3, 1)
		nodetest.Pass(5 * time.Second)
		b.wantRows(t, "without a shared service", false)
	})
}

// TestAffinityOutlivesRows checks that affinity entries stop counting as missing once the host that
// wrote them has also removed the table row that they refer to. Cilium never collects them.
func TestAffinityOutlivesRows(t *testing.T) {
	need.Long(t)
	t.Parallel()
	eachCiliumFamily(t, func(t *testing.T, r *nodetest.Rig, f ciliumFamily) {
		a, b := prepareAffinity(r, 0, f), prepareAffinity(r, 1, f)
		a.stick(t, 1, 1, 1)
		a.stick(t, 2, 1, 9)
		a.agent.Up()
		b.agent.Up()
		nodetest.Pass(10 * time.Second)
		b.wantRows(t, "with a backend that was removed before the start", true)

		for _, c := range []struct {
			table            *fake.Map
			key, value       []byte
			service, backend byte
		}{
			{a.backends, []byte{2, 0, 0, 0}, f.address(3), 1, 2},
			{a.services, a.service(7, 81), []byte{7: 3}, 3, 1},
		} {
			nodetest.WritePadded(t, c.table, c.key, c.value)
			a.stick(t, 3, c.service, c.backend)
			nodetest.Pass(5 * time.Second)
			b.wantRows(t, "while the owner has a row in "+c.table.Shape().Target, false)
			if err := c.table.Remove(c.key, 0); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(20 * time.Second)
			b.wantRows(t, "after the removal from "+c.table.Shape().Target, true)
		}
		if got := []int{a.affinity.Len(), b.agent.RehearseOne(t, "n0").Total}; !slices.Equal(got, []int{4, 1}) {
			t.Errorf("the owner's elements and the counted entries are %v", got)
		}
	})
}
