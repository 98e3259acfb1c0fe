package node

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/test/need"
)

const otherFields = "value[0:8]: time"

// changeFields gives the flows other fields: by a reload if whileDown is nil, and else by a restart.
func (h lastingNAT) changeFields(t *testing.T, fields string, whileDown func()) {
	t.Helper()
	h.setFields(t, fields, whileDown)
	pass(10 * time.Second)
}

// setFields is changeFields without the wait.
func (h lastingNAT) setFields(t *testing.T, fields string, whileDown func()) {
	t.Helper()
	config := &h.agent.config
	config.Maps = slices.Clone(config.Maps)
	if config.Maps[1].Fields = fields; whileDown != nil {
		h.agent.down(false)
		whileDown()
		pass(time.Second)
		h.up()
	} else if err := h.Reload(t.Context(), *config); err != nil {
		t.Fatal(err)
	}
}

// TestChangedFields: the hosts get other fields, one after the other, and exchange nothing in between. The other host's old copies
// neither bring back a connection that has ended meanwhile, nor replace one that has changed.
func TestChangedFields(t *testing.T) {
	need.Long(t)
	for how, whileDown := range map[string]func(){"reload": nil, "restart": func() {}} {
		for _, ownerFirst := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/ownerFirst=%t", how, ownerFirst), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
					other, owner := r.addOwnedNAT(idleTimeout, patient), r.addOwnedNAT(idleTimeout, patient)
					pass(2 * time.Second)
					owner.packet(t, 1)
					owner.packet(t, 2)
					pass(2 * time.Second)
					order := []lastingNAT{other, owner}
					if ownerFirst {
						slices.Reverse(order)
					}
					order[0].changeFields(t, otherFields, whileDown)
					owner.end()
					key, _ := natKeys(2)
					want, _ := owner.m.Get(key)
					clear(want[8:]) // among found elements, this would count as a blank
					if err := owner.m.Write(key, want, 0); err != nil {
						t.Fatal(err)
					}
					pass(time.Second)
					order[1].changeFields(t, otherFields, whileDown)
					wantHalves(t, "after the change", false, false, owner.natHost, other.natHost)
					for _, h := range order {
						if got, there := h.m.Get(key); !there || !slices.Equal(got[8:], want[8:]) {
							t.Errorf("%s has %x, want %x", h.name, got, want)
						}
					}
				})
			})
		}
	}
}

// TestChangedFieldsSpareNewElement: one host has deleted a key, and the other host's program inserts it while its agent is down.
func TestChangedFieldsSpareNewElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.addOwnedNAT(idleTimeout, patient), r.addOwnedNAT(idleTimeout, patient)
		pass(2 * time.Second)
		a.packet(t, 1)
		pass(2 * time.Second)
		a.end()
		pass(2 * time.Second)
		a.changeFields(t, otherFields, nil)
		b.changeFields(t, otherFields, func() { b.packet(t, 1) })
		wantHalves(t, "after the change", true, true, a.natHost, b.natHost)
	})
}

// TestChangedFieldsAfterFailover: the standby still has a connection that it began, and that ends on the active host.
func TestChangedFieldsAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := natPair(t, func(c *Config) { patient(c, nil) })
		a.packet(t, 1)
		a.packet(t, 2)
		a.agent.handOver(t, b.agent)
		b.becomeActive(t)
		pass(2 * time.Second)
		a.changeFields(t, otherFields, nil)
		b.end()
		pass(time.Second)
		b.changeFields(t, otherFields, nil)
		wantHalves(t, "after the change", false, false, a.natHost, b.natHost)
		b.whole(t, "after the change", 2)
	})
}

// TestChangedFieldsOnBusyHost: the only host with traffic changes another host's element while its agent is down.
func TestChangedFieldsOnBusyHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		a.changeFields(t, otherFields, nil)
		b.setFields(t, otherFields, func() { b.connect(t, 1, 7) })
		pass(time.Second)
		b.connect(t, 8, 8)
		pass(9 * time.Second)
		key, _ := natKeys(1)
		_, want := natKeys(7)
		for _, h := range []lastingNAT{a, b} {
			if got, there := h.m.Get(key); !there || !slices.Equal(got[8:12], want[4:]) {
				t.Errorf("%s has %x, want port %x", h.name, got, want[4:])
			}
		}
	})
}
