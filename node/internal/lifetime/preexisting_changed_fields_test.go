package lifetime_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

const otherFields = "value[0:8]: time"

// changeFields sets the option "fields" of the map "flows" to a new value, and then lets time pass.
// It reloads the agent if whileDown is nil, and otherwise restarts the agent.
func changeFields(t *testing.T, h nodetest.RestartableNAT, fields string, whileDown func()) {
	t.Helper()
	setFields(t, h, fields, whileDown)
	nodetest.Pass(10 * time.Second)
}

// setFields is changeFields, but returns without letting time pass afterwards.
func setFields(t *testing.T, h nodetest.RestartableNAT, fields string, whileDown func()) {
	t.Helper()
	config := &h.Agent.Config
	config.Maps = slices.Clone(config.Maps)
	if config.Maps[1].Fields = fields; whileDown != nil {
		h.Agent.Down(false)
		whileDown()
		nodetest.Pass(time.Second)
		h.Up()
	} else if err := h.Reload(t.Context(), *config); err != nil {
		t.Fatal(err)
	}
}

// TestChangedFields changes the option "fields" on one host after the other. While the option
// differs, the hosts exchange nothing. The second host's old copies must neither revive a
// connection that has ended meanwhile, nor replace one that has changed.
func TestChangedFields(t *testing.T) {
	need.Long(t)
	for how, whileDown := range map[string]func(){"reload": nil, "restart": func() {}} {
		for _, ownerFirst := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/ownerFirst=%t", how, ownerFirst), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
					other, owner := r.AddOwnedNAT(nodetest.IdleTimeout, patient), r.AddOwnedNAT(nodetest.IdleTimeout, patient)
					nodetest.Pass(2 * time.Second)
					owner.Packet(t, 1)
					owner.Packet(t, 2)
					nodetest.Pass(2 * time.Second)
					order := []nodetest.RestartableNAT{other, owner}
					if ownerFirst {
						slices.Reverse(order)
					}
					changeFields(t, order[0], otherFields, whileDown)
					owner.End()
					key, _ := nodetest.NATKeys(2)
					want, _ := owner.Map.Get(key)
					clear(want[8:]) // In a conflict between pre-existing elements, these zeros would count as a lack of content.
					if err := owner.Map.Write(key, want, 0); err != nil {
						t.Fatal(err)
					}
					nodetest.Pass(time.Second)
					changeFields(t, order[1], otherFields, whileDown)
					nodetest.WantHalves(t, "after the change", false, false, owner.NAT, other.NAT)
					for _, h := range order {
						if got, there := h.Map.Get(key); !there || !slices.Equal(got[8:], want[8:]) {
							t.Errorf("%s has %x, want %x", h.Name, got, want)
						}
					}
				})
			})
		}
	}
}

// TestChangedFieldsSpareNewElement restarts an agent to change the option "fields". An element that the
// program inserts during the restart must survive, although the other host had deleted that key.
func TestChangedFieldsSpareNewElement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.AddOwnedNAT(nodetest.IdleTimeout, patient), r.AddOwnedNAT(nodetest.IdleTimeout, patient)
		nodetest.Pass(2 * time.Second)
		a.Packet(t, 1)
		nodetest.Pass(2 * time.Second)
		a.End()
		nodetest.Pass(2 * time.Second)
		changeFields(t, a, otherFields, nil)
		changeFields(t, b, otherFields, func() { b.Packet(t, 1) })
		nodetest.WantHalves(t, "after the change", true, true, a.NAT, b.NAT)
	})
}

// TestChangedFieldsAfterFailover checks that changing the option "fields" does not revive a
// connection that has ended on the active host. The standby began the connection before a handover,
// and still has its elements.
func TestChangedFieldsAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := nodetest.NATPair(t, func(c *node.Config) { patient(c, nil) })
		a.Packet(t, 1)
		a.Packet(t, 2)
		a.Agent.HandOverTo(t, b.Agent)
		b.BecomeActive(t)
		nodetest.Pass(2 * time.Second)
		changeFields(t, a, otherFields, nil)
		b.End()
		nodetest.Pass(time.Second)
		changeFields(t, b, otherFields, nil)
		nodetest.WantHalves(t, "after the change", false, false, a.NAT, b.NAT)
		b.WantBothHalves(t, "after the change", 2)
	})
}

// TestChangedFieldsOnBusyHost restarts an agent to change the option "fields". During the restart,
// the program overwrites an element of the other host. The new value must win, because only the
// restarted host has traffic.
func TestChangedFieldsOnBusyHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := startNATs(t, false)
		changeFields(t, a, otherFields, nil)
		setFields(t, b, otherFields, func() { b.Connect(t, 1, 7) })
		nodetest.Pass(time.Second)
		b.Connect(t, 8, 8)
		nodetest.Pass(9 * time.Second)
		key, _ := nodetest.NATKeys(1)
		_, want := nodetest.NATKeys(7)
		for _, h := range []nodetest.RestartableNAT{a, b} {
			if got, there := h.Map.Get(key); !there || !slices.Equal(got[8:12], want[4:]) {
				t.Errorf("%s has %x, want port %x", h.Name, got, want[4:])
			}
		}
	})
}
