package profile_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	testseed "github.com/mapgossip/mapgossip/test/seed"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// steadyModel stands for the program of a profile. Its maps are small, and have the program's
// default proportions.
type steadyModel struct {
	profile, variant string
	load             func(*steadyHost) steadyProgram
	capacity         int // This many connections fill the owner's maps.

	tooSmall         bool // The standby cannot hold the live connections, and must say so.
	collectsOnDemand bool // Only a host with traffic deletes expired connections.
	lingers          lingering
}

// lingering says which closed connections may be left in the end.
type lingering int

const (
	noneLingers     lingering = iota
	inheritedLinger           // Without a deadline, the agent restores the connections of a dead owner.
	allLinger                 // The program has no collector.
)

// steadyProgram is a model on one host.
type steadyProgram interface {
	// open returns false if the maps are full.
	open(*steadyFlow) bool
	// finds reports whether a packet would reach the right peer. It changes nothing.
	finds(*steadyFlow) bool
	packet(*steadyFlow)
	close(*steadyFlow)
	// collect deletes the connection if its elements say that it has expired.
	collect(*steadyFlow)
}

// steadyFlow is a connection, a session or a ban. Its times are seconds of the run.
type steadyFlow struct {
	id           int
	opens, ends  int
	pause        int  // between two packets
	port         int  // or the address or index that the program has allocated
	closed       bool // The connection has ended normally: the maps still had its elements at its last packet.
	leavesNoTime bool // Packets change nothing in its LRU map.
}

// steadyHost is a host with a model. Hosts differ in uptime, interface indexes and numbers of rows.
type steadyHost struct {
	*nodetest.Host
	t       *testing.T
	index   int
	profile string
	booted  time.Time
	random  *rand.Rand
	shared  []*fake.Map
	program steadyProgram
}

const steadyDir = "/sys/fs/bpf/program/"

func (h *steadyHost) uptime() time.Duration { return time.Since(h.booted) }

// pin adds a map that the configuration does not name.
func (h *steadyHost) pin(name, mapType string, keyBytes, valueBytes, entries int) *fake.Map {
	return h.Kernel.AddMap(mapwatch.Shape{Target: steadyDir + name, Type: mapType, KeyBytes: keyBytes, ValueBytes: valueBytes, MaxEntries: entries,
		EvictsFrom: entries - entries/10})
}

// share configures a map with the profile, and with the options that the manual leaves to the user.
func (h *steadyHost) share(m *fake.Map, o node.MapOptions) *fake.Map {
	o.Profile = h.profile
	h.Config.Maps = append(h.Config.Maps, node.MapConfig{Name: m.Shape().Target[len(steadyDir):], Target: m.Shape().Target, MapOptions: o})
	h.shared = append(h.shared, m)
	return m
}

// steadyRun is the traffic through a pair of hosts.
type steadyRun struct {
	steadyModel
	t          *testing.T
	random     *rand.Rand
	hosts      []*steadyHost // The first one gets the packets.
	now        int
	all, live  []*steadyFlow
	overflowed bool
	spared     []modelElement
}

const (
	steadyCollection = 60 // seconds between two runs of a collector
	steadyPause      = 20 // seconds between the packets of a quiet connection
	steadyDelay      = 2  // seconds that capture may take
)

func newSteadyRun(t *testing.T, model steadyModel, mode mapwatch.Mode) *steadyRun {
	s := &steadyRun{steadyModel: model, t: t, random: rand.New(rand.NewPCG(1, testseed.Base()))}
	r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	for i, uptime := range []time.Duration{1000 * time.Hour, time.Hour} {
		h := &steadyHost{Host: r.PrepareHost(i), t: t, index: i, profile: model.profile, booted: time.Now().Add(-uptime), random: s.random}
		h.Kernel.Unpin(nodetest.Pin)
		h.Config.Maps, h.Config.Capture, h.Config.SyncInterval = nil, mode, 3*time.Second
		if mode == mapwatch.ModeScan {
			h.Config.ScanInterval = time.Second // Quick scans have no limit in virtual time.
		}
		h.Config.Host = func(bool) (node.HostFacts, error) {
			return node.HostFacts{Monotonic: h.uptime(), Interfaces: map[string]int{"eth0": h.ifindex()}}, nil
		}
		h.program = model.load(h)
		h.Up()
		s.hosts = append(s.hosts, h)
	}
	nodetest.Pass(10*time.Second + 300*time.Millisecond)
	s.hosts[0].assume(node.RoleActive)
	s.hosts[1].assume(node.RoleStandby)
	return s
}

func (h *steadyHost) ifindex() int { return 200 + h.index }

// assume sets the host's role as keepalived does, if the profile has roles.
func (h *steadyHost) assume(role node.Role) {
	if h.MapStatus(h.t).Role != "" {
		h.GiveRole(h.t, role)
	}
}

// open begins a connection. Every third one is quiet.
func (s *steadyRun) open(seconds int) {
	f := &steadyFlow{id: len(s.all) + 1, opens: s.now, ends: s.now + seconds, pause: 1}
	if s.random.IntN(3) == 0 {
		f.pause = steadyPause
	}
	if s.hosts[0].program.open(f) {
		s.all, s.live = append(s.all, f), append(s.live, f)
	}
}

// usual opens the connections of one second. Most are short, and a few outlast the run.
func (s *steadyRun) usual() {
	for range max(1, s.capacity/150) {
		s.open([]int{1, 2, 3, 5, 40}[s.random.IntN(5)])
	}
	if s.now%5 == 0 {
		s.open(1000)
	}
}

// flood fills the maps in eight seconds, with connections of one packet.
func (s *steadyRun) flood() {
	s.usual()
	before := len(s.all)
	for range s.capacity / 8 {
		s.open(10)
	}
	for _, f := range s.all[before:] {
		f.pause = steadyPause
	}
}

// spare keeps a few elements of the standby from eviction. The fake evicts in exact order, but a
// kernel does not evict the latest inserts of a CPU that has fallen idle.
func (s *steadyRun) spare() {
	for _, m := range s.hosts[1].shared {
		for i, key := range slices.Sorted(maps.Keys(m.Content())) {
			if i%4 == 0 {
				s.spared = append(s.spared, modelElement{m: m, key: []byte(key)})
			}
		}
	}
}

// collect runs the collector of a host.
func (s *steadyRun) collect(h *steadyHost) {
	for _, f := range s.all {
		h.program.collect(f)
	}
}

// run lets traffic pass, and returns the connections that broke.
func (s *steadyRun) run(seconds int, arrive func()) (broken []*steadyFlow) {
	active := s.hosts[0]
	for range seconds {
		if s.now++; s.now%steadyCollection == 0 {
			for _, h := range s.hosts {
				if h == active || !s.collectsOnDemand {
					s.collect(h)
				}
			}
		}
		s.live = slices.DeleteFunc(s.live, func(f *steadyFlow) bool {
			switch {
			case s.now < f.ends && (s.now-f.opens)%f.pause != 0:
				return false
			case !active.program.finds(f):
				broken, f.ends = append(broken, f), s.now
			case s.now < f.ends:
				active.program.packet(f)
				return false
			default:
				f.closed = true
			}
			active.program.close(f)
			return true
		})
		arrive()
		for _, e := range s.spared {
			e.m.Use(e.key)
		}
		s.overflowed = s.overflowed || slices.ContainsFunc(active.shared, func(m *fake.Map) bool { return m.Len() == m.Shape().MaxEntries })
		nodetest.Pass(time.Second)
	}
	return broken
}

func (s *steadyRun) wantNone(what string, flows []*steadyFlow) {
	s.t.Helper()
	if len(flows) > 0 {
		s.t.Errorf("second %d, seed %d: %d connections %s, such as %+v", s.now, testseed.Base(), len(flows), what, *flows[0])
	}
}

// missing returns the live connections that the owner holds and the standby lacks. It omits those
// that the manual excuses: connections that have only just begun, or are too old for an LRU map.
func (s *steadyRun) missing(owner, standby *steadyHost) []*steadyFlow {
	return slices.DeleteFunc(slices.Clone(s.live), func(f *steadyFlow) bool {
		old := s.overflowed && f.leavesNoTime && len(s.all)-f.id > s.capacity/4
		return s.now-f.opens < steadyDelay || old || !owner.program.finds(f) || standby.program.finds(f)
	})
}

// wantVerdicts checks that the standby is ready, fit and in sync, and that a rehearsal finds no
// obstacle. If its maps are too small, all but readiness must fail.
func (s *steadyRun) wantVerdicts() {
	s.t.Helper()
	standby := s.hosts[1]
	judged, err := standby.Status(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	fit, why := judged.Findings.Verdict(status.Unfit)
	ready, _ := standby.Ready(s.t.Context())
	r := standby.RehearseOne(s.t, "n0")
	if want := !s.tooSmall; fit != want || judged.InSync != want || want && !ready || (len(r.Obstacles) == 0) != want || r.Total == 0 {
		s.t.Errorf("second %d, seed %d: want %v, but fit is %v %q, in sync %v, ready %v; the rehearsal counts %d of %d %+v",
			s.now, testseed.Base(), want, fit, why, judged.InSync, ready, r.GoOn, r.Total, r.Obstacles)
	}
	if fit && standby.MapStatus(s.t).Role != node.RoleStandby {
		s.wantNone("are missing on a fit host", s.missing(s.hosts[0], standby))
	}
}

// failOver kills the owner, and moves the traffic.
func (s *steadyRun) failOver() {
	owner, standby := s.hosts[0], s.hosts[1]
	owner.Down(true)
	s.hosts = s.hosts[1:]
	standby.assume(node.RoleActive)
	if missing := s.missing(owner, standby); !s.tooSmall {
		s.wantNone("are lost in the failover", missing)
	} else if len(missing) == 0 {
		s.t.Error("the standby has all connections, although its maps should be too small")
	}
	if s.live = slices.DeleteFunc(s.live, func(f *steadyFlow) bool { return !standby.program.finds(f) }); len(s.live) < 10 && !s.tooSmall {
		s.t.Errorf("only %d connections go on", len(s.live))
	}
}

// TestSteadyState runs each profile as users do: connections begin and close all the time,
// collectors run on both hosts, the maps overflow once, and then the owner dies.
func TestSteadyState(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, model := range steadyModels() {
		for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			t.Run(fmt.Sprintf("%s%s/%s", model.profile, model.variant, mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { newSteadyRun(t, model, mode).story() })
			})
		}
	}
}

func (s *steadyRun) story() {
	s.wantNone("break on their owner", s.run(steadyCollection+5, s.usual))
	s.wantVerdicts()

	// An overflow breaks connections without an agent, too. Quiet ones show that with their next
	// packet.
	s.spare()
	s.run(20, s.flood)
	s.run(33, s.usual)
	if !s.overflowed {
		s.t.Error("no map has overflowed")
	}
	s.wantVerdicts()
	s.spared = nil
	s.run(steadyPause+5, s.usual)

	// The owner dies just before a collection, when most of its connections are closed.
	s.wantNone("break on their owner after the overflow", s.run(35, s.usual))
	s.wantVerdicts()
	s.failOver()
	if s.tooSmall {
		return
	}
	died := s.now

	// The agent has 15 s after the last collection to undo it.
	s.wantNone("break on the new host", s.run(steadyCollection+17, s.usual))
	s.wantNone("are closed, and outlast the collector", slices.DeleteFunc(slices.Clone(s.all), func(f *steadyFlow) bool {
		excused := s.lingers == allLinger || s.lingers == inheritedLinger && f.ends <= died
		unnoticed := died-steadyDelay < f.ends && f.ends <= died
		return !f.closed || excused || unnoticed || f.ends > died+10 || !s.hosts[0].program.finds(f)
	}))
	if ready, why := s.hosts[0].Ready(s.t.Context()); !ready {
		s.t.Errorf("the new host is not ready: %q", why)
	}
}

func TestEachProfileHasSteadyModel(t *testing.T) {
	for _, name := range profile.Names() {
		if !slices.ContainsFunc(steadyModels(), func(m steadyModel) bool { return m.profile == name && !m.tooSmall }) {
			t.Errorf("profile %s has no model: add one to steadyModels", name)
		}
	}
}

// ownerCollectsFirst lets the owner delete connections whose SNAT elements its kernel has evicted.
func (s *steadyRun) ownerCollectsFirst() {
	owner, standby := s.hosts[0], s.hosts[1]
	s.run(10, s.usual)
	s.spare()
	s.run(8, s.flood)
	s.run(22, s.usual)
	s.collect(owner)
	s.run(5, s.usual)
	nodetest.Pass(steadyDelay * time.Second)
	nodetest.WantFit(s.t, owner.Host, "")
	s.wantVerdicts()

	// Only connections that the owner still tracks may have more than the owner's SNAT elements.
	want := owner.shared[0].Content()
	for _, f := range s.all {
		if all := owner.program.(egressModel).elements(f); all[2].exists() {
			want[string(all[0].key)], want[string(all[1].key)] = "", ""
		}
	}
	orphans := 0
	for key := range standby.shared[0].Content() {
		if _, wanted := want[key]; !wanted {
			orphans++
		}
	}
	if !s.overflowed || orphans > 0 {
		s.t.Errorf("the standby has %d SNAT elements of deleted connections; overflowed: %t", orphans, s.overflowed)
	}
}

// standbyCollectsFirst lets the standby delete connections whose deadline has just passed, before
// and after an overflow.
func (s *steadyRun) standbyCollectsFirst() {
	s.run(20, s.usual)
	s.collect(s.hosts[1])
	s.wantVerdicts()

	s.run(8, s.flood)
	s.run(22, s.usual)
	s.collect(s.hosts[1])
	for range 4 {
		s.wantVerdicts()
		s.run(1, s.usual)
	}
}
