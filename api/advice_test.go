package api

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// TestAdviseOfClocks: the clock that differs from most is wrong. With one other member,
// nothing decides which one that is.
func TestAdviseOfClocks(t *testing.T) {
	other := func(name string, offsetMS float64) node.Member {
		return node.Member{Node: name, State: "alive", InSync: true, LastSync: fake.Now(), ClockOffsetMS: offsetMS, RTTMS: 1}
	}
	for _, test := range []struct {
		name   string
		own    float64
		others []node.Member
		want   []string
	}{
		{"all agree", 0, []node.Member{other("b", 2), other("c", -3)}, nil},
		{"this one", 60000, []node.Member{other("b", -60000), other("c", -60100)}, []string{"this host's clock is off by +1m: fix it (NTP), else its changes win or lose wrongly"}},
		{"one of the others", -10, []node.Member{other("b", 0), other("c", 60000), other("d", 10)}, []string{"the clock of c is off by +1m: fix it (NTP), else the one that is behind loses conflicts"}},
		{"one of two", 2000, []node.Member{other("b", -2000)}, []string{"the clocks of this host and of b are 2s apart: fix the one that is wrong (NTP), else the one that is behind loses conflicts"}},
	} {
		s := node.Status{Ready: true, Healthy: true, InSync: true, Encrypted: true, ClockOffsetMS: test.own, Members: test.others}
		if got := advise(s, fake.Now()); !slices.Equal(got, test.want) {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}

// TestAdviseNothingHeldBack: the advice to remove an absent member comes only if deletes
// wait for it.
func TestAdviseNothingHeldBack(t *testing.T) {
	s := node.Status{Ready: true, Encrypted: true,
		Members: []node.Member{{Node: "lb-2", State: "dead", Addr: "127.0.0.2:7946"}},
		Maps:    []node.MapStatus{{Name: "flows", Bound: true, HeldBackBy: "lb-2"}},
	}
	if advice := strings.Join(advise(s, time.Time{}), "\n"); strings.Contains(advice, "mapgossip remove") {
		t.Errorf("no delete waits for lb-2, and the advice is: %s", advice)
	}
	s.Maps[0].Tombstones = 1
	if advice := strings.Join(advise(s, time.Time{}), "\n"); !strings.Contains(advice, "1 delete wait") {
		t.Errorf("a delete waits for lb-2, and the advice is: %s", advice)
	}
}

// TestAdviseOfRenamedHost: the old name of a host is not said to be down where the host lives.
func TestAdviseOfRenamedHost(t *testing.T) {
	s := node.Status{Ready: true, Encrypted: true, Members: []node.Member{
		{Node: "fw-1", State: "alive", Self: true, InSync: true, Addr: "127.0.0.1:7946"},
		{Node: "fw-2", State: "alive", InSync: true, Addr: "127.0.0.2:7946"},
		{Node: "localhost", State: "dead", Addr: "127.0.0.2:7946"}}}
	want := []string{"localhost has gone, and fw-2 is at its address 127.0.0.2:7946: if that is the same host under another name, or localhost is gone for good, 'mapgossip remove localhost'"}
	if got := advise(s, fake.Now()); !slices.Equal(got, want) {
		t.Errorf("advice %q, want %q", got, want)
	}
}

// TestAdviseOfAnotherCluster: what a cut network needs is of no use there.
func TestAdviseOfAnotherCluster(t *testing.T) {
	s := node.Status{Encrypted: true, NotReady: []string{"no member reached yet of the seeds lb-9"}, Splits: []string{"seed lb-9 leads to …"}}
	if got := advise(s, fake.Now()); len(got) != 1 || !strings.Contains(got[0], "mapgossip merge") {
		t.Errorf("advice %q", got)
	}
}

// TestAdviseOfFullMap: no program can add a connection, though the members are in sync.
func TestAdviseOfFullMap(t *testing.T) {
	for _, test := range []struct {
		m    node.MapStatus
		full bool
	}{
		{node.MapStatus{Type: mapwatch.TypeHash, Entries: 1000}, true},
		{node.MapStatus{Type: mapwatch.TypePerCPUHash, Entries: 1000}, true},
		{node.MapStatus{Type: mapwatch.TypeHash, Entries: 999}, false},
		{node.MapStatus{Type: mapwatch.TypeLRUHash, Entries: 1000}, false},               // it makes room
		{node.MapStatus{Type: mapwatch.TypeArray, Entries: 1000}, false},                 // it has all elements from the start
		{node.MapStatus{Type: mapwatch.TypeHash, Entries: 1000, Held: 10}, false},        // so many are not in the kernel map
		{node.MapStatus{Type: mapwatch.TypeHash, Entries: 1000, Error: "full"}, false},   // that says it
		{node.MapStatus{Type: mapwatch.TypeHash, Entries: 1000, PendingApply: 1}, false}, // a writer makes room at this moment
	} {
		test.m.Name, test.m.Bound, test.m.MaxEntries = "flows", true, 1000
		s := node.Status{Ready: true, InSync: true, Encrypted: true, Maps: []node.MapStatus{test.m}}
		if got := strings.Join(advise(s, fake.Now()), "\n"); strings.Contains(got, "map flows is full") != test.full {
			t.Errorf("%+v: %q", test.m, got)
		}
	}
}

// TestAdviseOfRefusingMember: an exchange does not repair what the kernel of another host refuses.
func TestAdviseOfRefusingMember(t *testing.T) {
	s := node.Status{Ready: true, Encrypted: true, Members: []node.Member{
		{Node: "fw-1", State: "alive", Self: true, InSync: true},
		{Node: "fw-2", State: "alive", LastSync: fake.Now(), Missing: []node.Missing{{Map: "nat", Waiting: 3}}}}}
	want := []string{"map nat: the kernel of fw-2 lacks 3 of the entries: 'mapgossip status' there says why"}
	if got := advise(s, fake.Now()); !slices.Equal(got, want) {
		t.Errorf("advice %q, want %q", got, want)
	}
	s.Members[1].Room = []node.Room{{Map: "nat", MaxEntries: 5, Waiting: 3}}
	if got := advise(s, fake.Now()); len(got) != 1 || !strings.Contains(got[0], "load a larger map") {
		t.Errorf("advice for a full map %q", got)
	}
}
