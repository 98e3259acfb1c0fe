package advisor

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
)

// TestAskTakeover checks that the question about the option apply comes only with evidence of an
// active/standby pair.
func TestAskTakeover(t *testing.T) {
	plain := net.Interface{Name: "eth0", HardwareAddr: net.HardwareAddr{0, 0, 0x5e, 0, 0x53, 1}}
	if name := virtualRouter([]net.Interface{{Name: "lo"}, plain}); name != "" {
		t.Errorf("%s is no virtual router", name)
	}
	if name := virtualRouter([]net.Interface{plain, {Name: "vrrp.51", HardwareAddr: net.HardwareAddr{0, 0, 0x5e, 0, 1, 51}}}); name != "vrrp.51" {
		t.Errorf("got %q", name)
	}
	for shown, want := range map[string]int{"": 0, "keepalived runs on this host": 1} {
		all := []Proposal{{}, {Shared: true, MapConfig: option.MapConfig{MapOptions: option.MapOptions{IdleTimeout: time.Hour}}}}
		if askTakeover(all, shown); len(all[0].Questions) != 0 || len(all[1].Questions) != want {
			t.Errorf("%q: asked %q", shown, all[1].Questions)
		}
	}
}

// TestProposeTakeover checks that each shared map that supports "apply: takeover" gets it, and
// loses the question about it.
func TestProposeTakeover(t *testing.T) {
	proposal := func(target string, shared bool) Proposal {
		return Proposal{Shared: shared, Because: make(map[string]string), MapConfig: option.MapConfig{Target: target, MapOptions: option.MapOptions{IdleTimeout: time.Hour}}}
	}
	all := []Proposal{proposal("/sys/fs/bpf/flows", true), proposal("name:cores/*", true), proposal("/sys/fs/bpf/settings", false)}
	askTakeover(all, "keepalived runs on this host")
	ProposeTakeover(all)
	for i, want := range []struct {
		apply    option.Apply
		question string
	}{{option.ApplyTakeover, "let keepalived run"}, {"", "maps in a map cannot"}, {}} {
		if p := all[i]; p.Apply != want.apply || len(p.Questions) > 1 || !strings.HasPrefix(strings.Join(p.Questions, ""), want.question) {
			t.Errorf("%s: apply %q, questions %q", p.Target, p.Apply, p.Questions)
		}
	}
}
