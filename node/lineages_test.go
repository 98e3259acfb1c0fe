package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// loaders is a host whose loaders pin nothing, and a peer that has written key 1.
type loaders struct {
	*nodetest.Host
	peer  *nodetest.Member
	first *fake.Map // first is the map on the interface wan, which the agent has filled.
}

func startLoaders(t *testing.T, target string) loaders {
	r := nodetest.New(t, 11, simnet.Link{Delay: time.Millisecond})
	l := loaders{peer: r.Add(), Host: r.PrepareHost(1)}
	l.peer.Write(t, 1, 1)
	l.Kernel.Unpin(nodetest.Pin)
	l.first = l.load("wan")
	l.Config.Maps[0].Target = target
	l.Up()
	l.wantFilled(t, l.first)
	return l
}

// load replaces the program on an interface by one with a new map.
func (l loaders) load(device string) *fake.Map {
	m := l.Kernel.AddMap(mapwatch.Shape{Target: "/unpinned", Name: "flows"})
	l.Kernel.Attach(device, m)
	l.Kernel.Unpin("/unpinned")
	return m
}

// loadOther starts a second instance, which writes key 66, and lets it run for a minute.
func (l loaders) loadOther(t *testing.T) *fake.Map {
	m := l.load("lan")
	if err := m.Write(nodetest.Number(66), nodetest.Number(66), 0); err != nil {
		t.Fatal(err)
	}
	nodetest.Pass(time.Minute)
	return m
}

func (l loaders) wantFilled(t *testing.T, m *fake.Map) {
	t.Helper()
	nodetest.Pass(5 * time.Second)
	if _, has := m.Content()[string(nodetest.Number(1))]; !has {
		t.Fatalf("map %d lacks the cluster's entry: %+v", m.Shape().ID, l.MapStatus(t))
	}
}

// wantApart checks that no entry has travelled between the cluster and the map of another instance.
func (l loaders) wantApart(t *testing.T, other *fake.Map) {
	t.Helper()
	nodetest.Pass(time.Minute)
	_, received := other.Content()[string(nodetest.Number(1))]
	_, sent := l.peer.Map.Content()[string(nodetest.Number(66))]
	if received || sent {
		t.Fatalf("the other instance has the cluster's entry: %t; the cluster has that instance's entry: %t", received, sent)
	}
}

func (l loaders) wantAdvice(t *testing.T, want string) {
	t.Helper()
	s, err := l.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var said string
	for _, f := range s.Findings {
		said += f.Evidence + ": " + f.Remedy + "\n"
	}
	if !strings.Contains(said, want) || strings.Contains(said, "nothing is at") {
		t.Errorf("want %q, but the findings are:\n%s", want, said)
	}
}

func TestTargetsFollowTheirLoader(t *testing.T) {
	for _, target := range []string{"name:flows", "dev:wan/flows"} {
		t.Run(target, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := startLoaders(t, target)
				other := l.loadOther(t)
				l.peer.Write(t, 2, 2)
				l.wantApart(t, other)
				if l.first.Len() != 2 {
					t.Errorf("the first instance has %d of 2 entries", l.first.Len())
				}
				l.Kernel.Attach("wan") // The loader restarts.
				l.wantApart(t, other)
				again := l.load("wan")
				l.wantFilled(t, again)
				l.Kernel.Attach("old", again) // An upgrade keeps the old program loaded for a while.
				next := l.load("wan")
				nodetest.Pass(10 * time.Second)
				l.Kernel.Attach("old")
				l.wantFilled(t, next)
				l.wantApart(t, other)
			})
		})
	}
}

func TestDeviceIsFitBesideNamesakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLoaders(t, "dev:wan/flows")
		l.loadOther(t)
		if s := l.MapStatus(t); s.OtherID != 0 || s.Error != "" {
			t.Errorf("another interface's map %d counts, error %q", s.OtherID, s.Error)
		}
	})
}

func TestLineageOutlastsTheAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLoaders(t, "name:flows")
		other := l.loadOther(t)
		l.Down(true)
		l.peer.Write(t, 2, 2)
		l.Up()
		l.wantApart(t, other)
		if l.first.Len() != 2 {
			t.Errorf("after a restart, the first instance has %d of 2 entries", l.first.Len())
		}
		l.Down(true)
		l.Kernel.Attach("wan") // Only the other instance's map has the name now.
		l.Up()
		l.wantApart(t, other)
		l.wantAdvice(t, "dev:INTERFACE/flows")
		l.wantFilled(t, l.load("wan"))
	})
}

// TestBothInstancesRestart checks that the agent waits if a new map can be that of either instance.
func TestBothInstancesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startLoaders(t, "name:flows")
		l.loadOther(t)
		l.Kernel.Attach("wan")
		l.Kernel.Attach("lan")
		nodetest.Pass(5 * time.Second)
		l.wantApart(t, l.loadOther(t))
		l.wantAdvice(t, "dev:INTERFACE/flows")
		l.Kernel.Attach("lan")
		nodetest.Pass(31 * time.Second)
		l.wantFilled(t, l.load("wan"))
	})
}

// TestSuccessorIsLeftToItsLoader covers a loader that inserts its settings with BPF_NOEXIST before it
// loads its program.
func TestSuccessorIsLeftToItsLoader(t *testing.T) {
	for name, loadsProgram := range map[string]bool{"until a program uses it": true, "for 10 s": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := startLoaders(t, "name:flows")
				l.Kernel.Attach("wan")
				next := l.Kernel.AddMap(mapwatch.Shape{Target: "/next", Name: "flows"})
				l.Kernel.Unload("/next")
				nodetest.Pass(2 * time.Second)
				if err := l.first.Remove(nodetest.Number(1), 0); err != nil { // The old loader cleans up.
					t.Fatal(err)
				}
				nodetest.Pass(time.Second)
				if loadsProgram {
					l.Kernel.Attach("wan", next)
				} else {
					nodetest.Pass(6 * time.Second)
				}
				if ready, _ := l.Ready(t.Context()); ready || next.Len() != 0 {
					t.Errorf("the new map has %d elements, and the member is ready: %t", next.Len(), ready)
				}
				l.wantFilled(t, next)
			})
		})
	}
}

func TestNamesakesAtTheStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 11, simnet.Link{Delay: time.Millisecond})
		l := loaders{peer: r.Add(), Host: r.PrepareHost(1)}
		l.peer.Write(t, 1, 1)
		l.Kernel.Unpin(nodetest.Pin)
		l.load("wan")
		other := l.loadOther(t)
		l.Config.Maps[0].Target = "name:flows"
		l.Up()
		l.wantApart(t, other)
		l.wantAdvice(t, "2 maps have this name")
		l.Kernel.Attach("wan")
		l.wantApart(t, other)
	})
}
