package node_test

import (
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

// The tests in this file hold two laws over all ways for a map to begin:
//
//  1. No key vanishes that nobody has deleted, and no key returns whose delete the cluster has seen.
//  2. A reload equals a restart.
//
// In a story, one host, the subject, goes through two ways, while programs and operators change the
// map there and on a peer. The name of a subtest has the seed and the ways, so -run replays it.

// TestWaysToBegin crosses each way with each other. The seed chooses the rest of each story. Unless
// the test is exhaustive, most stories get one run, which can hold only the first law.
func TestWaysToBegin(t *testing.T) {
	for seed := range nodetest.Seeds(2) {
		for i, first := range waysToBegin {
			for j, second := range waysToBegin {
				if testing.Short() && (i+j)%10 != 0 {
					continue
				}
				t.Run(fmt.Sprintf("seed=%d/%s,%s", seed, first.name, second.name), func(t *testing.T) {
					s := newBeginStory(seed, first.name, second.name)
					dice := rand.New(rand.NewPCG(s.seed, 1))
					if nodetest.Exhaustive() || dice.IntN(10) == 0 {
						s.holdLaws(t)
						return
					}
					// Many stories end before that kill point, and so nobody is killed in them.
					s.run(t, oneOf(dice, false, true), 1+dice.Int64N(160))
				})
			}
		}
	}
}

// TestWaysToBeginThatLostKeys tells the stories that have lost keys or writes, whatever the seed chooses.
func TestWaysToBeginThatLostKeys(t *testing.T) {
	for seed := range nodetest.Seeds(2) {
		for _, pair := range [][2]string{
			{"restart", "hold-unfilled"},
			{"send", "grow-last"},
			{"restart", "leave"},
			{"restart", "events-update"},
			{"restart", "events-delete"},
			{"send", "hold"},
			{"hold", "events-update"},
			{"hold", "receive"},
		} {
			for _, capture := range []string{"pinned hooks", "hooks", "scan"} {
				t.Run(fmt.Sprintf("seed=%d/%s,%s/%s", seed, pair[0], pair[1], capture), func(t *testing.T) {
					s := newBeginStory(seed, pair[0], pair[1])
					s.mapType = mapwatch.TypeHash
					s.capture = capture
					s.counts = false
					s.holdLine = "same"
					s.order = nestedWays
					s.hurried = 0
					s.holdLaws(t)
				})
			}
		}
	}
}

// TestKillInFirstStartLosesNoKey tries each kill point of a start without state, which few of the
// seeded kill points hit.
func TestKillInFirstStartLosesNoKey(t *testing.T) {
	need.Long(t)
	s := newBeginStory(testseed.Base(), "reinstall", "reinstall")
	s.order = []int{0}
	for _, s.hasTail = range []bool{false, true} {
		s.run(t, false, 0).repeatWithEachKill(t)
	}
}

// wayToBegin makes the subject's map begin anew. If the way leaves the subject different from the
// peer, end removes the difference. Both functions get a struct member that no other way uses.
type wayToBegin struct {
	name       string
	begin, end func(r *beginRun, member string)
}

var waysToBegin = []wayToBegin{
	{name: "restart", begin: func(r *beginRun, _ string) {
		r.subject.stop()
		r.work()
		r.subject.start()
	}},
	{name: "kill", begin: func(r *beginRun, _ string) {
		r.subject.kill()
		r.work()
		r.subject.start()
	}},
	{name: "lost-tail", begin: func(r *beginRun, _ string) {
		r.subject.kill()
		r.subject.loseOwnPins()
		r.work()
		r.subject.start()
	}},
	{name: "reboot", begin: func(r *beginRun, _ string) {
		r.subject.stop()
		r.subject.boot()
		r.replaceMap()
		r.subject.start()
	}},
	{name: "reinstall", begin: func(r *beginRun, _ string) {
		r.subject.stop()
		r.subject.Disk = fakefs.New()
		r.subject.boot()
		r.replaceMap()
		r.subject.start()
	}},
	{name: "late-pin", begin: func(r *beginRun, _ string) {
		r.subject.stop()
		r.subject.boot()
		r.subject.start()
		r.pass(untilHeld)
		r.replaceMap()
	}},
	{name: "stalled-disk", begin: func(r *beginRun, _ string) {
		r.subject.Disk.Stall()
		r.work()
		r.pass(10 * time.Second) // The agent marks its state as outdated meanwhile.
		r.subject.kill()
		r.subject.Disk.Resume()
		r.subject.start()
	}},
	{name: "replace", begin: func(r *beginRun, _ string) { r.replaceMap() }},
	{name: "defaults", begin: func(r *beginRun, _ string) {
		r.replaceMap()
		r.subject.set(listedKey, 99)
		r.subject.set(unlistedKey, 99)
		r.writeNewKey()
	}},
	optionWay("events-update", func(o *node.MapOptions) *node.Events { return &o.Events }, node.EventsUpdate),
	optionWay("events-delete", func(o *node.MapOptions) *node.Events { return &o.Events }, node.EventsDelete),
	optionWay("send", func(o *node.MapOptions) *node.Direction { return &o.Direction }, node.DirectionSend),
	optionWay("receive", func(o *node.MapOptions) *node.Direction { return &o.Direction }, node.DirectionReceive),
	optionWay("evict", func(o *node.MapOptions) *node.Evict { return &o.Evict }, node.EvictDelete),
	{"grow-first", (*beginRun).growSubject, (*beginRun).growPeer},
	{name: "grow-last", begin: func(r *beginRun, member string) {
		r.growPeer(member)
		r.work()
		r.growSubject(member)
	}},
	fieldWay("local"),
	fieldWay("time"),
	{"hold", (*beginRun).hold, (*beginRun).endHold},
	{"hold-unfilled", func(r *beginRun, member string) {
		r.replaceMap()
		r.subject.Map.DelayScans(2 * untilHeld) // The agent fills a map only after its first scan.
		r.awaitNewMap()
		r.hold(member)
		r.subject.Map.DelayScans(0)
	}, (*beginRun).endHold},
	{"remove", func(r *beginRun, _ string) {
		r.subject.removed = true
		r.removedEarly = !r.settled
		r.configure(r.subject)
	}, func(r *beginRun, _ string) {
		r.subject.removed = false
		r.configure(r.subject)
	}},
	{"leave", (*beginRun).leave, func(r *beginRun, _ string) {
		r.subject.retired = false
		r.subject.start()
	}},
}

// optionWay adds an option on the subject, and later removes the option.
func optionWay[T any](name string, option func(*node.MapOptions) *T, value T) wayToBegin {
	setTo := func(value T) func(*beginRun, string) {
		return func(r *beginRun, _ string) {
			*option(&r.subject.options) = value
			r.configure(r.subject)
		}
	}
	var unset T
	return wayToBegin{name, setTo(value), setTo(unset)}
}

// fieldWay declares a field on the subject, and later on the peer.
func fieldWay(kind string) wayToBegin {
	return wayToBegin{kind,
		func(r *beginRun, member string) { r.declare(r.subject, member, kind) },
		func(r *beginRun, member string) { r.declare(r.peer, member, kind) },
	}
}

// An order lists the steps of a story by the index of their way. A way's second step ends it.
var (
	successiveWays  = []int{0, 0, 1, 1}
	overlappingWays = []int{0, 1, 0, 1}
	nestedWays      = []int{0, 1, 1, 0}
)

// beginStory has all choices of a story, so that its runs differ only in what a law compares.
type beginStory struct {
	seed     uint64
	ways     [2]wayToBegin
	order    []int
	mapType  string
	capture  string
	counts   bool   // counts gives the map a field of the kind count up.
	holdLine string // holdLine is the kind of field that ends a hold.
	hurried  uint   // hurried has a bit for each pause that is too short for the hosts to settle.
	haste    time.Duration
	// hasTail lets the agents save into pinned memory. Without it, each save has its kill points.
	hasTail bool
}

func newBeginStory(seed uint64, first, second string) beginStory {
	stream := fnv.New64a()
	fmt.Fprint(stream, first, ",", second)
	dice := rand.New(rand.NewPCG(seed, stream.Sum64()))
	s := beginStory{seed: dice.Uint64()}
	for i, name := range []string{first, second} {
		s.ways[i] = waysToBegin[slices.IndexFunc(waysToBegin, func(w wayToBegin) bool { return w.name == name })]
	}
	has := func(name string) bool { return first == name || second == name }
	types := []string{mapwatch.TypeHash, mapwatch.TypeArray, mapwatch.TypeLRUHash,
		mapwatch.TypePerCPUHash, mapwatch.TypePerCPUArray, mapwatch.TypeLRUPerCPUHash}
	types = slices.DeleteFunc(types, func(mapType string) bool {
		shape := mapwatch.Shape{Type: mapType}
		return (has("send") && shape.IsPerCPU()) || (has("evict") && !shape.Evicts())
	})
	s.mapType = oneOf(dice, types...)
	s.order = oneOf(dice, successiveWays, overlappingWays, nestedWays)
	if has("evict") && (has("receive") || has("events-update")) { // These options exclude each other.
		s.order = successiveWays
	}
	s.capture = oneOf(dice, "scan", "scan", "hooks", "pinned hooks")
	s.counts = oneOf(dice, false, true)
	s.holdLine = oneOf(dice, "same", "local", "time")
	s.hurried = dice.Uint()
	s.haste = oneOf(dice, 0, 300*time.Millisecond, 1100*time.Millisecond)
	s.hasTail = oneOf(dice, false, true) || has("lost-tail")
	return s
}

func oneOf[T any](dice *rand.Rand, choices ...T) T { return choices[dice.IntN(len(choices))] }

// holdLaws runs the story with reloads and with restarts, and then with the subject killed.
func (s beginStory) holdLaws(t *testing.T) {
	runs := []*beginRun{s.run(t, false, 0)}
	if runs[0].configured {
		runs = append(runs, s.run(t, true, 0))
		wantSameOutcome(t, runs[0], runs[1])
	}
	if nodetest.Exhaustive() {
		for _, r := range runs {
			r.repeatWithEachKill(t)
		}
		return
	}
	dice := rand.New(rand.NewPCG(s.seed, 0))
	if r := oneOf(dice, runs...); !t.Failed() {
		s.run(t, r.byRestart, 1+dice.Int64N(max(r.killPoints, 1)))
	}
}

const (
	// beginSettled is long enough for an agent to notice a change, and to replicate it.
	beginSettled = 4 * time.Second

	listedKey   = 0  // The cluster has listedKey, and a loader's defaults have it, too.
	unlistedKey = 1  // The cluster has deleted unlistedKey, but a loader's defaults have it.
	sharedKeys  = 32 // Both hosts have the lower keys at first. A story changes each at most once.
)

// beginRun is one run of a story.
type beginRun struct {
	beginStory
	t             *testing.T
	byRestart     bool // byRestart replaces each reload by a clean stop and a start.
	subject, peer *mortalHost
	steps         []string
	began         time.Time

	settled bool // settled means that the subject's kernel map does not depend on timing now.
	// removedEarly means that the map may have left the configuration before it got its latest fields.
	removedEarly bool
	lastShared   int
	lastNew      int

	want   map[int]bool    // want says whether a key must exist in the end. Other keys may or may not.
	unseen map[int]tenancy // unseen has the subject's changes that the peer's map has not shown yet.
	racy   map[int]bool    // racy has the keys whose outcome depends on timing.

	configured bool
	killPoints int64
	outcome    [2]map[int]tenancy
}

// run tells the story, and holds the first law. It kills the subject at killPoint, unless that is 0.
func (s beginStory) run(t *testing.T, byRestart bool, killPoint int64) *beginRun {
	r := &beginRun{beginStory: s, byRestart: byRestart, lastShared: unlistedKey, lastNew: sharedKeys,
		want: map[int]bool{}, unseen: map[int]tenancy{}, racy: map[int]bool{}}
	synctest.Test(t, func(t *testing.T) {
		r.t = t
		r.began = time.Now()
		defer func() {
			if t.Failed() {
				t.Logf("by restart: %t, kill point: %d\n%s", byRestart, killPoint, r)
			}
		}()
		r.startHosts()
		before := r.subject.points.Load()
		if killPoint != 0 {
			r.subject.killPoint.Store(before + killPoint)
		}
		r.takeSteps()
		r.killPoints = r.subject.points.Load() - before
		r.subject.killPoint.Store(0)
		r.wantKeys()
	})
	return r
}

func (r *beginRun) repeatWithEachKill(t *testing.T) {
	for point := int64(1); point <= r.killPoints && !t.Failed(); point++ {
		r.run(t, r.byRestart, point)
	}
}

func (r *beginRun) String() string {
	return fmt.Sprintf("%s, %s, count up: %t, tail: %t\n%s", r.mapType, r.capture, r.counts, r.hasTail, strings.Join(r.steps, "\n"))
}

func (r *beginRun) note(format string, args ...any) {
	r.steps = append(r.steps, fmt.Sprintf("%5.1f s  ", time.Since(r.began).Seconds())+fmt.Sprintf(format, args...))
}

func (r *beginRun) startHosts() {
	rig := nodetest.New(r.t, r.seed, nodetest.LAN)
	r.peer = r.startHost(rig, 0, "peer")
	r.subject = r.startHost(rig, 1, "subject")
	r.pass(time.Second)
	for key := range sharedKeys {
		author := []*mortalHost{r.peer, r.subject}[key%2]
		author.set(key, 1)
		r.want[key] = true
	}
	r.awaitKeys(sharedKeys)
	r.deleteOnPeer(unlistedKey)
	r.awaitKeys(sharedKeys - 1)
	r.settled = true
}

func (r *beginRun) awaitKeys(n int) {
	nodetest.Until(r.t, "both hosts have the first keys", func() bool { return r.peer.Map.Len() == n && r.subject.Map.Len() == n })
}

func (r *beginRun) startHost(rig *nodetest.Rig, i int, name string) *mortalHost {
	h := &mortalHost{Host: rig.PrepareHost(i), members: []string{"tenant", "hits", "first", "second"}}
	h.random = rand.New(rand.NewPCG(r.seed, uint64(i)))
	h.hasTail = r.hasTail
	h.shape = mapwatch.Shape{Type: r.mapType, KeyBytes: 4, MaxEntries: 8 * sharedKeys}
	if h.shape.Evicts() {
		h.shape.EvictsFrom = h.shape.MaxEntries // No story has that many keys.
	}
	h.Addr = h.Config.Bind.String()
	_ = h.Config.Transport.Shutdown() // Each agent gets a transport of its own.
	h.Config.Node = name
	h.Config.Join = []string{"10.0.0.1:7946", "10.0.0.2:7946"}
	h.Config.TombstoneMinAge = node.DefaultTombstoneMinAge
	h.Config.ForgetAfter = node.DefaultForgetAfter
	h.Config.SyncInterval = node.DefaultSyncInterval
	h.Config.ScanInterval = 3 * time.Second // Without an interval, quick scans would take most of the time.
	switch r.capture {
	case "scan":
		h.Config.Capture = mapwatch.ModeScan
		h.Config.ScanInterval = time.Second
	case "pinned hooks":
		h.Config.CapturePins = rigCapture
	}
	if r.counts {
		h.declare("hits", "count up")
	}
	if h.shape.IsPerCPU() {
		h.options.PerCPU = map[bool]node.PerCPU{false: node.PerCPUSame, true: node.PerCPUSum}[r.counts]
	}
	h.boot()
	h.pin()
	h.start()
	return h
}

func (r *beginRun) takeSteps() {
	for i, index := range r.order {
		way := r.ways[index]
		step, verb := way.begin, "begins"
		if slices.Index(r.order, index) < i {
			step, verb = way.end, "ends"
		}
		if step == nil {
			continue
		}
		r.work()
		if r.hurried>>(2*i)&1 == 0 {
			r.pass(1500 * time.Millisecond)
		}
		r.note("WAY %s %s", way.name, verb)
		step(r, []string{"first", "second"}[index])
		r.pause(r.hurried>>(2*i+1)&1 == 1)
	}
	r.work()
}

func (r *beginRun) pause(hurried bool) {
	r.settled = !hurried
	if hurried {
		r.pass(r.haste)
	} else {
		r.pass(beginSettled)
	}
}

// pass lets time pass, and replaces the subject's agent as soon as it dies.
func (r *beginRun) pass(d time.Duration) {
	if a := r.subject.agent; a != nil {
		select {
		case <-a.life.Done():
			r.note("the subject has been killed, and starts again")
			r.subject.revive()
			r.pass(d)
			return
		case <-time.After(d):
		}
		d = 0
	}
	nodetest.Pass(d)
	r.subject.revive()
}

// work changes keys on both hosts. No two hosts write one key, so no winner depends on timing.
func (r *beginRun) work() {
	deleted, changed, written := r.sharedKey(), r.sharedKey(), r.newKey()
	r.note("the peer deletes %d, changes %d, and writes %d", deleted, changed, written)
	r.deleteOnPeer(deleted)
	r.peer.set(changed, 2)
	r.peer.set(written, 3)
	r.want[written] = true
	r.count(r.peer, changed)
	r.put(r.peer)
	r.put(r.subject)
	r.writeNewKey()

	deleted, changed = r.sharedKey(), r.sharedKey()
	has := r.subject.elements()
	if !r.settled || has[deleted].tenant == 0 || has[changed].tenant == 0 {
		r.racy[deleted] = true // Another run may have been quick enough to get these keys.
		r.racy[changed] = true
		return
	}
	r.note("the subject deletes %d, and changes %d", deleted, changed)
	r.subject.set(deleted, 0)
	r.subject.set(changed, 4)
	r.count(r.subject, changed)
	r.unseen[changed] = r.subject.elements()[changed]
	r.racy[changed] = r.racy[changed] || (r.subject.removed && r.removedEarly)
	// An outdated state proves nothing at the end of a hold, but a restart also has the pinned records.
	if r.hasOutdatedState() && r.capture == "pinned hooks" && len(r.subject.clocks) > 0 {
		r.racy[deleted] = true
		r.racy[changed] = true
	}
	o := r.subject.options
	staysLocal := o.Events == node.EventsUpdate || o.Direction == node.DirectionReceive || r.subject.removed || r.subject.retired
	if !staysLocal {
		delete(r.want, deleted)
		r.unseen[deleted] = tenancy{}
	}
}

func (r *beginRun) sharedKey() int {
	r.lastShared++
	return r.lastShared
}

func (r *beginRun) newKey() int {
	r.lastNew++
	return r.lastNew
}

func (r *beginRun) deleteOnPeer(key int) {
	if r.peer.elements()[key].tenant == 0 {
		r.t.Fatalf("law 1: key %d has vanished on the peer, which has %d elements left", key, r.peer.Map.Len())
	}
	r.peer.set(key, 0)
	r.want[key] = false
}

func (r *beginRun) count(h *mortalHost, key int) {
	if !r.counts {
		return
	}
	if err := h.Map.Add(countedKey(key), h.offset("hits"), 8, 10, 0); err != nil {
		r.t.Fatal(err)
	}
}

func (r *beginRun) writeNewKey() {
	key := r.newKey()
	r.note("the subject writes %d", key)
	r.subject.set(key, 5)
	r.want[key] = true
	r.unseen[key] = tenancy{tenant: 5}
}

// put lets an operator write a new key. The agent may refuse, as it does during a hold.
func (r *beginRun) put(h *mortalHost) {
	key := r.newKey()
	if h.agent == nil {
		return
	}
	_, err := h.Put(h.agent.life, "flows", fmt.Sprint(key), "tenant=6")
	r.note("the %s puts %d, accepted: %t", h.Name, key, err == nil)
	if h == r.subject {
		r.unseen[key] = tenancy{tenant: 6}
		r.racy[key] = !r.settled
	}
	// An unsettled subject may have put the key into a kernel map that has lost its pin.
	isInMap := h.elements()[key].tenant != 0
	if err == nil && (h == r.peer || isInMap) {
		r.want[key] = true
	}
}

// noteSeen makes the subject's changes binding that have reached the peer's kernel map.
func (r *beginRun) noteSeen() {
	has := r.peer.elements()
	for key, e := range r.unseen {
		if has[key] == e {
			r.want[key] = e.tenant != 0
			delete(r.unseen, key)
		}
	}
}

// forgetUnseen gives up the changes that may end with the subject's kernel map.
func (r *beginRun) forgetUnseen() {
	r.noteSeen()
	for key := range r.unseen {
		r.racy[key] = true
		if key > sharedKeys {
			delete(r.want, key)
		}
	}
	clear(r.unseen)
}

// configure puts a host's changed configuration in force.
func (r *beginRun) configure(h *mortalHost) {
	r.configured = true
	switch {
	case h.agent == nil:
	case r.byRestart:
		h.stop()
		h.start()
	default:
		err := h.Reload(h.agent.life, h.config())
		if err != nil && !h.agent.isDead() {
			r.t.Fatalf("reload the %s: %v", h.Name, err)
		}
	}
}

func (r *beginRun) declare(h *mortalHost, member, kind string) {
	r.note("the %s declares value.%s: %s", h.Name, member, kind)
	h.declare(member, kind)
	r.configure(h)
	if h == r.peer {
		r.pass(beginSettled) // The laws rely on the peer, so it takes one step at a time.
	}
}

func (r *beginRun) replaceMap() {
	r.forgetUnseen()
	r.subject.pin()
	r.settled = false
}

// awaitNewMap returns as soon as the subject has opened its new map, if it does so at all.
func (r *beginRun) awaitNewMap() {
	for range 30 {
		if r.subject.agent != nil {
			all, err := r.subject.Maps(r.subject.agent.life)
			if err == nil && all[0].ID == r.subject.Map.Shape().ID {
				return
			}
		}
		r.pass(100 * time.Millisecond)
	}
}

func (r *beginRun) growSubject(member string) {
	r.forgetUnseen()
	r.subject.members = withMember(r.subject.members, member)
	r.replaceMap()
}

func (r *beginRun) growPeer(member string) {
	r.noteSeen()
	// The last read of a replaced map believes no delete while that map shrinks.
	if err := r.peer.Flush(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
	r.peer.members = withMember(r.peer.members, member)
	r.peer.pin()
	r.pass(beginSettled)
	for waited := 0; waited < 10 && r.peer.Map.Len() == 0; waited++ { // The peer first tries to hand its entries to a dead subject.
		r.pass(time.Second)
	}
}

// withMember adds a struct member. Both hosts get the same struct, in whichever order they grow.
func withMember(members []string, beside string) []string {
	return slices.Insert(members, slices.Index(members, beside), "before_"+beside)
}

func (r *beginRun) hold(member string) {
	r.noteSeen()
	for key := range r.unseen { // The agent may or may not read these changes before the hold.
		r.racy[key] = true
	}
	r.subject.clocks = append(r.subject.clocks, member)
	r.subject.loadProgram()
	r.pass(untilHeld)
}

func (r *beginRun) endHold(member string) {
	r.declare(r.subject, member, r.holdLine)
	r.declare(r.peer, member, r.holdLine)
}

// leave retires the subject, and then empties its map.
func (r *beginRun) leave(string) {
	for r.subject.agent != nil {
		r.subject.Retire()
		if !r.subject.stop() { // The operator repeats a command that has failed.
			r.note("the subject has been killed, and starts again")
			r.subject.start()
		}
	}
	r.subject.retired = true
	r.forgetUnseen()
	for key := range r.subject.elements() {
		r.subject.set(key, 0)
	}
}

// awaitSync returns once both hosts have read their kernel maps, and are in sync.
func (r *beginRun) awaitSync() {
	deadline := time.Now().Add(time.Minute)
	for rounds := 0; rounds < 2; { // A host's last read may give the other host work.
		for _, h := range []*mortalHost{r.peer, r.subject} {
			// A failure of either call keeps the hosts out of sync.
			_ = h.Flush(r.t.Context())
			_ = h.Sync(r.t.Context())
		}
		r.pass(time.Second)
		sameEntries := r.peer.MapStatus(r.t).Digest == r.subject.MapStatus(r.t).Digest
		green := nodetest.Green(r.t, r.peer.Host) && nodetest.Green(r.t, r.subject.Host)
		if sameEntries && (green || r.mistakesDeletes()) {
			rounds++
		} else if time.Now().After(deadline) {
			s, _ := r.subject.Status(r.t.Context())
			r.t.Fatalf("the hosts do not get in sync; the subject has %+v", s.Members)
		}
	}
}

// mistakesDeletes reports whether the subject takes deletes for evictions, and says so. An outdated
// state cannot prove that an LRU map has evicted nothing.
func (r *beginRun) mistakesDeletes() bool {
	return r.hasOutdatedState() && r.subject.MapStatus(r.t).Evicted > 0
}

// hasOutdatedState reports whether the subject starts with a state that is behind.
func (s beginStory) hasOutdatedState() bool {
	return slices.ContainsFunc(s.ways[:], func(w wayToBegin) bool { return w.name == "stalled-disk" || w.name == "lost-tail" })
}

// wantKeys holds the first law.
func (r *beginRun) wantKeys() {
	r.noteSeen()
	if !r.settled {
		r.pause(false)
	}
	r.awaitSync()
	for i, h := range []*mortalHost{r.peer, r.subject} {
		r.outcome[i] = h.elements()
		var vanished, returned []int
		for _, key := range slices.Sorted(maps.Keys(r.want)) {
			exists := r.outcome[i][key].tenant != 0
			switch {
			case r.want[key] && !exists:
				vanished = append(vanished, key)
			case !r.want[key] && exists:
				returned = append(returned, key)
			}
		}
		if vanished != nil {
			r.t.Errorf("law 1: keys have vanished on the %s: %v", h.Name, vanished)
		}
		if returned != nil {
			r.t.Errorf("law 1: deleted keys have returned on the %s: %v", h.Name, returned)
		}
	}
}

// wantSameOutcome holds the second law.
func wantSameOutcome(t *testing.T, reloaded, restarted *beginRun) {
	var differences []string
	for i, name := range []string{"peer", "subject"} {
		for key := range reloaded.lastNew + 1 {
			a, b := reloaded.outcome[i][key], restarted.outcome[i][key]
			isRacy := reloaded.racy[key] || restarted.racy[key]
			if a != b && !isRacy {
				differences = append(differences, fmt.Sprintf("key %d on the %s is %+v after reloads, and %+v after restarts", key, name, a, b))
			}
		}
	}
	if differences != nil {
		t.Errorf("law 2: %s\nwith reloads: %s\nwith restarts: %s", strings.Join(differences, "\n"), reloaded, restarted)
	}
}
