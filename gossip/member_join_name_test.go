package gossip

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
)

func numberedAddrs(n int) (addrs []string) {
	for i := range n {
		addrs = append(addrs, numberedAddr(i))
	}
	return addrs
}

// startListed starts member i, whose only seed is a DNS name that the fake service resolves.
func (w *world) startListed(name *service, i int) *agent {
	return w.start(fmt.Sprint("n", i), numberedAddr(i), name.as("all.example"))
}

// During a rollout behind one DNS name, each host needs only a few join attempts. As with a
// headless Kubernetes Service, the name lists each host a moment before its agent starts.
func TestRolloutBehindOneName(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		const size, joinsEach = 60, 4
		name := new(service)
		for i := range size {
			name.list(numberedAddrs(min(i+3, size))...)
			w.startListed(name, i)
			time.Sleep(200 * time.Millisecond)
		}
		awaitSync(t, time.Minute, w.members)
		var joins uint64
		for _, m := range w.members[triesAtOnce:] {
			joins += m.Stats().JoinAttempts
		}
		if each := float64(joins) / (size - triesAtOnce); each > joinsEach {
			t.Errorf("a host makes %.1f attempts to join, want at most %d", each, joinsEach)
		}
	})
}

func TestClustersBehindLongNameMeet(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		name, addrs := new(service), numberedAddrs(largeSize)
		name.list(addrs...)
		w.net.Partition(addrs[:largeSize/2], addrs[largeSize/2:])
		for i := range largeSize {
			w.startListed(name, i)
		}
		time.Sleep(time.Minute)
		if !formed(w.members[:largeSize/2]...)() || !formed(w.members[largeSize/2:]...)() {
			t.Fatal("the two sides have not formed a cluster each")
		}
		w.net.Heal()
		within(t, time.Minute, "one cluster", formed(w.members...))
	})
}

// After a power failure, two of many hosts come back first. Any silent host might have entries, so
// the two must try every address of the DNS name before they are ready.
func TestFirstHostsTryAllOfLongName(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		name := new(service)
		name.list(numberedAddrs(largeSize)...)
		a, b := w.startListed(name, 7), w.startListed(name, 31)
		within(t, time.Minute, "filled", filled("flows", a, b))
		for _, m := range w.members {
			if n := m.Stats().JoinAttempts; n < largeSize-2 {
				t.Errorf("%s is filled after only %d attempts to join", m.node, n)
			}
		}
	})
}
