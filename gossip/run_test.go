package gossip

import (
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// A member that memberlist reports while its instance shuts down is ignored. The next instance
// becomes ready once it has met a member, however early that happens.
func TestLateNewsOfEarlierRun(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, _ := w.pair("a", addrA, "b", addrB)
		old := a.net.me()
		var b *memberlist.Node
		for _, n := range old.list.Members() {
			if n.Name != old.name {
				b = n
			}
		}
		a.link.kept.Store(true)
		if err := old.list.Shutdown(); err != nil {
			t.Fatal(err)
		}
		a.link.kept.Store(false)
		a.endPeers()
		a.arrive(old, b)
		if n := len(a.roster.peers()); n != 0 {
			t.Errorf("%d members that no run looks after", n)
		}
		if ok, _ := a.Ready(); ok {
			t.Error("ready before it has met a member")
		}
		if err := a.begin(a.address.present()); err != nil {
			t.Fatal(err)
		}
		if _, err := a.net.me().list.Join([]string{addrB}); err != nil {
			t.Fatal(err)
		}
		within(t, 10*time.Second, "ready", func() bool { return ready(a)() && alive(a) == 2 })
	})
}
