package gossip

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

// Members learn each other's capabilities when they meet. They also learn a capability that they do
// not know, and a later push/pull does not withdraw it.
func TestCapabilitiesAreAnnounced(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		all := []*agent{w.start("a", addrA, nil), w.start("b", addrB, seeds(addrA)), w.start("c", addrC, seeds(addrA))}
		within(t, time.Minute, "three members", w.sees(3))
		for _, m := range all {
			for _, p := range m.roster.peers() {
				within(t, 3*time.Second, "the announcement of "+p.Node, func() bool { return p.announced.Load() == uint64(wire.AllCapabilities) })
			}
		}
		const later = 1 << 63
		a := all[0]
		p := a.roster.peers()[0]
		a.receiver.deliver(wire.State{Capabilities: later}.Encode(p.name))
		a.receiver.deliver(wire.State{}.Encode(p.name))
		<-time.After(time.Second)
		if got := p.Capabilities(); got != wire.AllCapabilities|later {
			t.Errorf("%s has the capabilities %b", p.Node, got)
		}
	})
}
