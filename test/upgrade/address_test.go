package upgrade

import (
	"fmt"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/hosts"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestAddressChanges: members of the last release follow a member of this source tree to another
// address.
func TestAddressChanges(t *testing.T) {
	lan := hosts.NewLAN(t)
	moving := lan.Add("h1")
	moving.Address = "" // The agent chooses its address, and so follows a change.
	all := []*hosts.Host{moving, lan.Add("h2"), lan.Add("h3")}
	var maps []*ebpf.Map
	for _, h := range all {
		if h != moving {
			h.Program = agenttest.Release(t, Previous())
		}
		h.Seed = "10.0.0.2, 10.0.0.3"
		maps = append(maps, h.NewMap("flows", 100))
		h.Configure(fmt.Sprintf("capture: %s\nscan-interval: 200ms\nsync-interval: 1s\nmaps: [{target: %s/flows}]", agenttest.Capture(), h.Pins))
		h.Start()
	}
	exchange := func(when string, round int) {
		for i, m := range maps {
			if err := m.Put(uint32(10*round+i), uint64(1)); err != nil {
				t.Fatal(err)
			}
		}
		for i, m := range maps {
			for from := range maps {
				poll.Eventually(t, patience, fmt.Sprintf("%s, h%d has what was written on h%d", when, i+1, from+1), func() error {
					var value uint64
					return m.Lookup(uint32(10*round+from), &value)
				})
			}
		}
	}
	exchange("at first", 1)
	moving.IP("address del 10.0.0.1/24 dev eth0\naddress add 10.0.0.7/24 dev eth0")
	exchange("at the new address", 2)
	exchange("later", 3)
}
