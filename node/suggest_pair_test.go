package node

import (
	"net"
	"testing"
)

// TestAskTakeover: the option apply is asked about only if something shows that one host at a time is active.
func TestAskTakeover(t *testing.T) {
	plain := net.Interface{Name: "eth0", HardwareAddr: net.HardwareAddr{0, 0, 0x5e, 0, 0x53, 1}}
	if name := virtualRouter([]net.Interface{{Name: "lo"}, plain}); name != "" {
		t.Errorf("%s is no virtual router", name)
	}
	if name := virtualRouter([]net.Interface{plain, {Name: "vrrp.51", HardwareAddr: net.HardwareAddr{0, 0, 0x5e, 0, 1, 51}}}); name != "vrrp.51" {
		t.Errorf("got %q", name)
	}
	for shown, want := range map[string]int{"": 0, "keepalived runs on this host": 1} {
		all := []Proposal{{}, {Shared: true, MapConfig: MapConfig{MapOptions: MapOptions{Deletes: DeletesNewest}}}}
		if askTakeover(all, shown); len(all[0].Questions) != 0 || len(all[1].Questions) != want {
			t.Errorf("%q: asked %q", shown, all[1].Questions)
		}
	}
}
