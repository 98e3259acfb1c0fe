package conn_test

import (
	"fmt"
	"hash/maphash"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
	"github.com/mapgossip/mapgossip/test/need"
)

// These tests simulate one connection of a NAT on two hosts. The connection has two or three
// elements, each in its own map. The first is the session, whose last byte is the time of its last
// packet. No packet changes the other two, called the answer and the binding. Both hosts have all
// elements. The packets come to one host, and move to the other. Each host has an agent, and a
// cleanup daemon or timers that delete what looks idle there. Any of these may stall, and the hosts
// may be cut off from each other for any time, but packets always arrive. The host without packets
// may die and come back empty.
//
// The law: on the host that gets the packets, all elements stay. Once the packets have ended, no
// host has any element.

const (
	connectionRefresh = 5 * time.Second
	connectionIdle    = 4 * connectionRefresh               // after this idle time, a cleanup daemon deletes a connection
	connectionUnit    = int64(connectionIdle + time.Second) // the time between two packets
	connectionExpire  = 2 * connectionIdle
	connectionUnits   = 4 // how many times connectionUnit passes before the packets stop
)

// natKind describes a simulated NAT program and its configuration.
type natKind struct {
	name   string
	tables int
	timers bool // a timer in the session deletes an idle connection, instead of a cleanup daemon
	still  bool // packets change nothing but the session's timer
	apart  bool // the maps have no links, and no program deletes a connection
	gone   bool // each member believes that the other has left, and has IdleTimeout in place of Expire
}

var natKinds = []natKind{{name: "two tables", tables: 2}, {name: "three tables", tables: 3}, {name: "timers", tables: 2, timers: true},
	{name: "only timers", tables: 2, timers: true, still: true}, {name: "without keeps", tables: 2, apart: true},
	{name: "without the owner", tables: 2, gone: true}}

// timerOf says who started the timer of a session.
type timerOf uint8

const (
	noTimer       timerOf = iota
	stoppedTimer          // the timer is not running; the next packet turns it into agentsTimer
	programsTimer         // the timer deletes all elements of the connection
	agentsTimer           // the timer deletes only the session
)

// endpoint is one of the two hosts.
type endpoint struct {
	name    string
	maps    []*reconcile.Map // one Map for each element of the connection, the session's first
	kernel  []engine.Content // what each kernel map holds for the connection
	records [][]mapwatch.Change
	used    int64 // when the daemon last saw a packet, or first saw the session
	timer   timerOf
}

// connection is the state of both simulated hosts after a sequence of connectionSteps.
type connection struct {
	natKind
	now     int64
	hosts   [2]*endpoint
	carrier int // the host to which the packets come
	moves   int
	units   int
	died    bool
}

var connectionKey = maptest.Number(1)

func (c *connection) boot(name string) *endpoint {
	h := &endpoint{name: name, used: c.now, kernel: make([]engine.Content, c.tables), records: make([][]mapwatch.Change, c.tables)}
	for i := range c.tables {
		o := policy.Options{Deletes: policy.FateOwn, OneHost: true, Expire: connectionExpire, Beside: c.apart}
		if i == 0 {
			if o.Refresh = connectionRefresh; c.timers {
				o.Timer = connectionIdle
			}
		} else if !c.apart {
			o.Kept = 2 * connectionRefresh
		}
		if c.gone {
			o.Expire, o.IdleTimeout = 0, connectionIdle
		}
		m := reconcile.New(mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 8, ValueBytes: 8, MaxEntries: 2}, o, name, crdt.NewClock(time.Hour), maphash.MakeSeed())
		if since := c.now; c.gone {
			m.Members.Update(func(string) policy.Presence { return policy.Presence{AbsentSince: since, Gone: true} })
		}
		if i == 0 || c.apart { // Without links, both maps have a time in their values, but packets advance only the session's.
			m.SetFields(policy.Fields{Normal: func(dst, v []byte) []byte { return append(dst, v...) }, Steady: func(dst, v []byte) []byte { return append(dst, v[:7]...) }, Later: maptest.LaterBy(0, connectionUnit)})
		}
		h.maps = append(h.maps, m)
	}
	return h
}

func newConnection(kind natKind) *connection {
	// The clock starts at a multiple of connectionUnit, so that its first step is a whole interval.
	c := &connection{natKind: kind, now: 200 * connectionUnit}
	c.hosts = [2]*endpoint{c.boot("a"), c.boot("b")}
	a := c.hosts[0]
	for i := range a.maps {
		a.write(i, engine.Element([]byte("session.")), c.now)
	}
	a.timer = programsTimer
	c.packet()
	c.turn(0)
	c.scan(0)
	c.tell(0)
	c.scan(1)
	return c
}

// write changes the element in map i as a program does, and queues its record.
func (h *endpoint) write(i int, content engine.Content, now int64) {
	kind := mapwatch.Updated
	if !content.Present {
		kind = mapwatch.Deleted
	}
	h.kernel[i] = content.Clone()
	h.records[i] = append(h.records[i], mapwatch.Change{Kind: kind, Key: connectionKey, Value: content.Value, Captured: now, Context: 1})
}

// packet changes the session in place, and starts its timer.
func (c *connection) packet() {
	h := c.hosts[c.carrier]
	if !c.still {
		h.kernel[0] = h.kernel[0].Clone()
		h.kernel[0].Value[7] = byte(c.now / connectionUnit)
	}
	if h.used = c.now; h.timer == stoppedTimer {
		h.timer = agentsTimer
	}
}

// askTimer calls TimerRuns if the session's timer is running, as the event loop does in a scan and
// before a lookup.
func (c *connection) askTimer(h *endpoint) {
	if h.kernel[0].Present && h.maps[0].Conns.AsksTimer(connectionKey) && h.timer > stoppedTimer {
		h.used, h.timer = c.now, agentsTimer
		h.maps[0].Conns.TimerRuns(connectionKey, c.now, c.now)
	}
}

func (h *endpoint) isWhole() bool {
	return !slices.ContainsFunc(h.kernel, func(c engine.Content) bool { return !c.Present })
}

// carryOut does the writes and other work that a host's Maps ask for in their Ready, as the event
// loop does.
func (c *connection) carryOut(h *endpoint) {
	var used []crdt.Version
	for i, m := range h.maps {
		m.Conns.Activity.SetBeside(h.maps[max(0, 1-i)].Conns.Activity.Changed())
		for r, more := m.Ready(10); more; r, more = m.Ready(10) {
			c.now++
			for _, slot := range r.Lookup {
				m.Confirm(slot, []engine.Content{h.kernel[i].Clone()}, c.now)
			}
			for _, slot := range r.Spread {
				if e, _ := m.Store.At(slot); i == 0 && !e.Deleted {
					used = append(used, e.Version)
				}
			}
			if i == 0 && c.timers && (len(r.Adopted) > 0 || len(r.Used) > 0 && h.timer == noTimer) {
				h.used, h.timer = c.now, agentsTimer
			}
			if len(r.Write) == 0 {
				continue
			}
			began := c.now
			for _, op := range r.Write {
				was := h.kernel[i]
				if i == 0 && !was.Present {
					h.used, h.timer = c.now, noTimer
				}
				if i == 0 && c.timers {
					if h.timer = stoppedTimer; m.Conns.Owners.Owns(connectionKey) {
						h.used, h.timer = c.now, agentsTimer
					}
				}
				h.kernel[i] = engine.Content{Present: !op.Delete, Value: slices.Clone(op.Value)}
				if i == 0 && was.Present && !op.Delete { // the time of the last packet never goes back
					h.kernel[i].Value[7] = max(was.Value[7], op.Value[7])
				}
			}
			c.now++
			m.Written(began, c.now, c.now)
		}
	}
	if len(used) > 0 && !c.apart {
		c.keep(h, used...)
	}
}

// keep tells the maps of the session's dependents that the session was used, once for each of the
// given versions.
func (c *connection) keep(h *endpoint, used ...crdt.Version) {
	for _, by := range used {
		for _, m := range h.maps[1:] { // Each element has a link to the next one.
			if _, there := m.Conns.Keep(connectionKey, by, c.now, c.now); !there {
				break
			}
		}
	}
	c.carryOut(h)
}

// turn runs one iteration of an agent: it takes all records, and does the lookups that are due.
func (c *connection) turn(host int) {
	h := c.hosts[host]
	for range 2 { // The result of a lookup can make another lookup due.
		c.now += 2 * engine.LookupDelay
		for i, m := range h.maps {
			for _, change := range h.records[i] {
				m.Record(&change, change.Captured, c.now)
			}
			h.records[i] = nil
			for _, key := range m.DueLookups(10, c.now) {
				if i == 0 {
					c.askTimer(h)
				}
				maptest.LookedUp(m, key, c.now, h.kernel[i].Clone())
			}
		}
		c.now++
		for _, m := range h.maps {
			m.Settle(c.now, c.now, maptest.Wall)
		}
		c.carryOut(h)
	}
}

// scan lets an agent scan both maps.
func (c *connection) scan(host int) {
	h := c.hosts[host]
	c.now++
	began := c.now
	for i, m := range h.maps {
		s := m.BeginScan(began, nil, false)
		if k := h.kernel[i]; k.Present {
			m.Scanned(s, connectionKey, k.Value, 1, false, began, c.now)
			m.Age(connectionKey, k.Value, began, c.now, c.now)
		}
		if i == 0 && h.kernel[0].Present {
			c.askTimer(h)
			if _, by, used := m.Conns.InUseUntilTimer(connectionKey, c.now); used {
				c.keep(h, by)
			}
		}
		m.Unseen(s, c.now)
		m.AgeUnseen(s, c.now, c.now)
		c.carryOut(h)
	}
	for range 2 { // Run twice, because the event loop retries each second.
		if !slices.ContainsFunc(h.maps, func(m *reconcile.Map) bool { return m.Conns.LastLookups.Reviving() }) {
			for _, m := range h.maps {
				m.Conns.Uses.SetWatermark(began - int64(connectionRefresh))
			}
		}
		c.turn(host)
	}
}

// tell sends all entries of one agent to the other.
func (c *connection) tell(from int) {
	h, to := c.hosts[from], c.hosts[1-from]
	for i, m := range h.maps {
		m.Store.Progress().Update(h.name, c.now, c.now, nil, time.Hour, false)
		if e, known := m.Store.Get(connectionKey); known {
			_ = to.maps[i].Stamps.Clock.Observe(e.Version.Time, c.now)
			_, _, _ = to.maps[i].Receive(&e, h.name, false, c.now)
		}
		progress := to.maps[i].Store.Progress()
		progress.Learn(m.Store.Progress().Report(), true, c.now)
		progress.Update(to.name, c.now, c.now, nil, time.Hour, false)
	}
	c.carryOut(to)
}

// connectionSteps lists the events of the simulation. Each function returns false if its event is
// impossible in the present state.
var connectionSteps = []struct {
	name string
	do   func(c *connection) bool
}{
	{"packet", func(c *connection) bool {
		c.units++
		c.now += connectionUnit - c.now%connectionUnit
		c.packet()
		return c.units <= connectionUnits
	}},
	{"move", func(c *connection) bool {
		c.carrier = 1 - c.carrier
		c.moves++
		if !c.hosts[c.carrier].isWhole() || c.moves > 2 {
			return false
		}
		// Do not move the packets to a host on which the answer (the element in map 1) has expired
		// and is about to be deleted. Without links, nothing would revive that element.
		if e, _ := c.hosts[c.carrier].maps[1].Store.Get(connectionKey); c.apart && e.Deleted {
			return false
		}
		c.packet()
		return true
	}},
	{"the other dies", func(c *connection) bool {
		c.hosts[1-c.carrier] = c.boot(c.hosts[1-c.carrier].name)
		c.died = !c.died
		// Where each member believes that the other has left, a restart can leave an entry behind:
		// see the HAZARD in implied_expiry.go.
		return c.died && !c.gone
	}},
	{"clean a", func(c *connection) bool { return c.clean(0) }},
	{"clean b", func(c *connection) bool { return c.clean(1) }},
	{"turn a", func(c *connection) bool { c.turn(0); return true }},
	{"turn b", func(c *connection) bool { c.turn(1); return true }},
	{"scan a", func(c *connection) bool { c.scan(0); return true }},
	{"scan b", func(c *connection) bool { c.scan(1); return true }},
	{"a tells b", func(c *connection) bool { c.tell(0); return true }},
	{"b tells a", func(c *connection) bool { c.tell(1); return true }},
}

// clean runs a host's cleanup daemon or fires its timer, if the connection is idle there.
func (c *connection) clean(host int) bool {
	h := c.hosts[host]
	if !h.kernel[0].Present || c.now-h.used < int64(connectionIdle) || c.apart || c.timers && h.timer <= stoppedTimer {
		return false
	}
	for i := range h.kernel {
		if h.kernel[i].Present && (i == 0 || !c.timers || h.timer == programsTimer) {
			h.write(i, engine.Content{}, c.now)
		}
	}
	return true
}

// tellConnection replays the given steps from the beginning. It returns nil if the last step cannot
// happen.
func tellConnection(kind natKind, steps []byte) (*connection, error) {
	c := newConnection(kind)
	for i, step := range steps {
		if !connectionSteps[step].do(c) {
			return nil, nil
		}
		if !c.hosts[c.carrier].isWhole() {
			return c, fmt.Errorf("packets come to %s, which lacks a part of the connection after %s", c.hosts[c.carrier].name, traceConnection(steps[:i+1]))
		}
	}
	return c, nil
}

func traceConnection(steps []byte) string {
	var names []string
	for _, step := range steps {
		names = append(names, connectionSteps[step].name)
	}
	return strings.Join(names, ", ")
}

// finish lets time pass without packets, and returns an error unless all elements are then deleted.
func (c *connection) finish() error {
	for range 7 {
		c.now += connectionUnit
		for i := range c.hosts {
			c.clean(i)
			c.turn(i)
			c.scan(i)
			c.tell(i)
		}
	}
	for _, h := range c.hosts {
		if at := slices.IndexFunc(h.kernel, func(c engine.Content) bool { return c.Present }); at >= 0 {
			return fmt.Errorf("the packets have ended, and %s has element %d", h.name, at)
		}
	}
	return nil
}

// fingerprint returns a string that is equal for two states that will behave alike.
func (c *connection) fingerprint() string {
	var b strings.Builder
	age := func(t int64) int64 {
		if t == 0 {
			return -1
		}
		return min((c.now-t+connectionUnit/2)/connectionUnit, 4)
	}
	fmt.Fprint(&b, c.carrier, c.moves, c.units, c.died)
	for _, h := range c.hosts {
		fmt.Fprint(&b, "|", age(h.used), c.timers && h.timer <= stoppedTimer, c.timers && h.timer == agentsTimer)
		for i, m := range h.maps {
			e, known := m.Store.Get(connectionKey)
			slot, _ := m.Store.Find(connectionKey)
			parentUsed, usedHere, watermark := m.Conns.UseTimes(slot)
			other, _ := c.hosts[0].maps[i].Store.Get(connectionKey)
			fmt.Fprint(&b, ";", h.kernel[i].Present, len(h.records[i]), e.Deleted, e.Version.Member, age(e.Version.Time.Wall), e.Compare(other), m.Keys.Base(slot) == 0, age(parentUsed), age(usedHere), age(watermark), age(m.Store.Progress().Complete(h.name)))
			if c.apart || c.timers {
				fmt.Fprint(&b, age(m.Conns.Activity.Last()), age(m.Conns.Activity.Changed()), age(m.Conns.Activity.Beside()))
			}
			if i == 0 && h.kernel[i].Present && known && !e.Deleted {
				fmt.Fprint(&b, int(h.kernel[i].Value[7])-int(e.Value[7]))
			}
			if u := m.Unsettled.Find(connectionKey); u != nil {
				waits, spared, since := conn.Delay(u)
				due := reflect.ValueOf(u).Elem().FieldByName("due").Int()
				fmt.Fprint(&b, "u", waits, spared, age(since), due > c.now)
			}
		}
	}
	return b.String()
}

// TestMovedConnection moves the packets from host a to host b, and lets both hosts refresh the
// connection. Whichever version is newer, b must stay the owner, and the cleanup on a must delete
// nothing.
func TestMovedConnection(t *testing.T) {
	for _, story := range []string{
		"packet, move, packet, scan b, scan a, a tells b, clean a, turn a, a tells b",
		"packet, move, packet, scan b, scan a, b tells a, a tells b, scan b, clean a, turn a, a tells b",
		"packet, move, packet, scan a, scan b, b tells a, a tells b, clean a, turn a, a tells b",
		"packet, move, packet, scan a, a tells b, scan b, clean a, turn a, a tells b",
		// b's agent has stalled, and learns of a's delete before it sees the packets.
		"move, packet, clean a, turn a, a tells b, packet, scan b",
	} {
		holdLaw(t, natKinds[0], story)
	}
}

// TestConnectionWithoutOwner replays sequences of steps in which the connection's owner is absent.
// They are longer than those that TestExploreConnection tries by default.
func TestConnectionWithoutOwner(t *testing.T) {
	for _, story := range []string{
		"packet, scan a, packet, a tells b, scan b, packet, turn b", // b must not renew what a's cleanup is about to delete
	} {
		holdLaw(t, natKinds[len(natKinds)-1], story)
	}
}

// holdLaw replays the comma-separated steps in story, and then lets time pass without packets. It fails
// the test if the host that gets the packets loses an element, or if an element remains in the end.
func holdLaw(t *testing.T, kind natKind, story string) {
	t.Helper()
	var steps []byte
	for name := range strings.SplitSeq(story, ", ") {
		for i := range connectionSteps {
			if connectionSteps[i].name == name {
				steps = append(steps, byte(i))
			}
		}
	}
	c, err := tellConnection(kind, steps)
	if c == nil {
		t.Errorf("impossible: %s", story)
	} else if err == nil {
		err = c.finish()
	}
	if err != nil {
		t.Errorf("%s: %v", story, err)
	}
}

// TestExploreConnection checks, for all orders of the steps, that the host with the packets keeps
// all elements of a connection, and that no element remains once the packets have ended.
func TestExploreConnection(t *testing.T) {
	need.Long(t)
	for _, kind := range natKinds {
		t.Run(kind.name, func(t *testing.T) { exploreConnection(t, kind) })
	}
}

func exploreConnection(t *testing.T, kind natKind) {
	depth := 4
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
		depth = 5
	}
	if os.Getenv(maptest.Explored) != "" {
		depth = 7
	}
	seen := make(map[string]bool)
	level := [][]byte{nil}
	for range depth {
		var next [][]byte
		for _, steps := range level {
			for step := range connectionSteps {
				taken := append(slices.Clone(steps), byte(step))
				c, err := tellConnection(kind, taken)
				if err != nil {
					t.Fatal(err)
				}
				if c == nil {
					continue
				}
				f := c.fingerprint()
				if seen[f] {
					continue
				}
				seen[f] = true
				next = append(next, taken)
				if err := c.finish(); err != nil {
					t.Fatalf("%v after %s", err, traceConnection(taken))
				}
			}
		}
		level = next
		t.Logf("%d states", len(seen))
	}
}
