package sim

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestPairWithDifferentOptions checks that a rehearsal fails and a handover is refused if the
// standby gets none of the active host's entries of a second map. The active host stays fit, and
// keeps the address.
func TestPairWithDifferentOptions(t *testing.T) {
	need.Long(t)
	const pin, local = "/sys/fs/bpf/second", "value[0:4]: local"
	for name, test := range map[string]struct {
		active, standby    node.MapOptions
		refusal, rehearsal string
		unfit              bool
	}{
		"fields":               {node.MapOptions{Apply: node.ApplyTakeover, Fields: local}, node.MapOptions{Apply: node.ApplyTakeover}, "has another layout", "layout", true},
		"fields without roles": {node.MapOptions{Fields: local}, node.MapOptions{}, "has another layout", "layout", true},
		"only sends":           {node.MapOptions{}, node.MapOptions{Direction: node.DirectionSend}, "has direction=send", "direction", false},
		"only receives":        {node.MapOptions{Apply: node.ApplyTakeover, Direction: node.DirectionReceive}, node.MapOptions{Apply: node.ApplyTakeover}, "sends no updates", "sends no updates", false},
		"only deletes":         {node.MapOptions{Apply: node.ApplyTakeover, Events: node.EventsDelete}, node.MapOptions{Apply: node.ApplyTakeover}, "sends no updates", "sends no updates", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				a, b := r.PrepareHost(0), r.PrepareHost(1)
				for h, options := range map[*nodetest.Host]node.MapOptions{a: test.active, b: test.standby} {
					if err := h.Kernel.AddMap(mapwatch.Shape{Target: pin}).Write([]byte("key.of"+h.Config.Node), []byte("a value."), 0); err != nil {
						t.Fatal(err)
					}
					h.Config.Maps[0].Apply = node.ApplyTakeover
					h.Config.Maps = append(h.Config.Maps, node.MapConfig{Name: "second", Target: pin, MapOptions: options})
				}
				a.Up()
				b.Up()
				nodetest.Pass(15 * time.Second)
				nodetest.WantFit(t, b, "") // one of two standbys must take the address
				if _, err := a.SetRole(t.Context(), node.RoleActive); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(15 * time.Second)
				if list, err := b.Rehearse(t.Context(), "n0"); err != nil || list[0].OK || !strings.Contains(fmt.Sprint(list), test.rehearsal) {
					t.Errorf("rehearsal: %+v, %v", list, err)
				}
				if _, err := a.Handover(t.Context(), "n1"); !strings.Contains(fmt.Sprint(err), test.refusal) {
					t.Fatalf("handover: %v", err)
				}
				if nodetest.WantFit(t, a, ""); test.unfit {
					nodetest.WantFit(t, b, test.refusal)
				}
			})
		})
	}
}

// TestHandoverByDirection checks that a handover needs an incoming host that receives the entries,
// and keeps the connections that begin there.
func TestHandoverByDirection(t *testing.T) {
	need.Long(t)
	const pin = "/sys/fs/bpf/second"
	send, receive := node.MapOptions{Direction: node.DirectionSend}, node.MapOptions{Direction: node.DirectionReceive}
	for name, test := range map[string]struct {
		options []node.MapOptions // of a second map on the active host, the incoming one, and a third
		refusal string
	}{
		"only a third host gets the entries": {[]node.MapOptions{{}, send, {}}, "map second has direction=send"},
		"new connections are undone":         {[]node.MapOptions{{Apply: node.ApplyTakeover}, {Apply: node.ApplyTakeover, Direction: node.DirectionReceive}}, "map second has direction=receive"},
		"a third host publishes a list":      {[]node.MapOptions{receive, receive, send}, ""},
		"the incoming host publishes a list": {[]node.MapOptions{receive, send}, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				var hosts []*nodetest.Host
				for i, options := range test.options {
					h := r.PrepareHost(i)
					h.Kernel.AddMap(mapwatch.Shape{Target: pin})
					h.Config.Maps[0].Apply = node.ApplyTakeover
					h.Config.Maps = append(h.Config.Maps, node.MapConfig{Name: "second", Target: pin, MapOptions: options})
					h.Up()
					hosts = append(hosts, h)
				}
				nodetest.Pass(15 * time.Second)
				if _, err := hosts[0].SetRole(t.Context(), node.RoleActive); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(15 * time.Second)
				if _, err := hosts[0].Handover(t.Context(), "n1"); (err == nil) != (test.refusal == "") || !strings.Contains(fmt.Sprint(err), test.refusal) {
					t.Errorf("handover: %v, want %q", err, test.refusal)
				}
				nodetest.WantFit(t, hosts[1], "") // a failover cannot wait for a better host
			})
		})
	}
}
