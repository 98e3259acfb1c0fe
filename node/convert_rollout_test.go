package node_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// rollout is a cluster in which programs write while the struct changes, and a model of it.
type rollout struct {
	t      *testing.T
	random *rand.Rand
	rig    *nodetest.Rig
	mode   mapwatch.Mode
	hosts  []*convertingHost
	added  int           // added counts the hosts so far, including those that are gone.
	expire time.Duration // expire is the map's option.

	sides   map[string]*side                   // sides has the model of each struct.
	sent    map[*convertingHost]map[int]uint64 // sent has the tenants in the map of a host that only sends.
	written uint64                             // written numbers the writes and the counts.
}

// side is what the hosts of one struct have. The last write of a key wins, and the counts add up.
type side struct {
	writes map[int]keyWrite
	counts map[uint64]keyCount // by their number
}

type keyWrite struct {
	number, tenant uint64
	deleted        bool
	used           time.Time
}

type keyCount struct {
	key  int
	hits uint64
}

func (s *side) clone() *side { return &side{maps.Clone(s.writes), maps.Clone(s.counts)} }

func (s *side) dropCounts(key int) {
	maps.DeleteFunc(s.counts, func(_ uint64, c keyCount) bool { return c.key == key })
}

// takeWrites merges the writes of another side for which carried is true.
func (s *side) takeWrites(from *side, carried func(keyWrite) bool) {
	for key, w := range from.writes {
		if carried(w) && w.number > s.writes[key].number {
			s.writes[key] = w
		}
	}
}

// convert is what a host brings along that converts its entries.
func (s *side) convert(from *side) {
	s.takeWrites(from, func(keyWrite) bool { return true })
	maps.Copy(s.counts, from.counts)
}

// refuse is what a host brings along that cannot convert its entries.
func (s *side) refuse(from *side) {
	s.takeWrites(from, func(w keyWrite) bool { return w.deleted })
}

const (
	rolloutKeys    = 24 // Programs write and delete the keys below rolloutKeys.
	rolloutCounted = 3  // They count in this many further keys.
	// Each roll-out deletes quietKeys further keys, which the traffic does not write again.
	firstQuietKey = rolloutKeys + rolloutCounted
	quietKeys     = 3
)

// noticed is the time after which each agent has seen a change of its map, also by scan.
const noticed = 7 * time.Second

// refusedStruct lacks a member of grownStruct and has a new one, so neither converts to the other.
const refusedStruct = "hits tenant rate"

const rolloutTombstoneAge = 40 * time.Second

// start runs a host for each direction, and fills the map.
func (r *rollout) start(members string, directions ...node.Direction) {
	for _, direction := range directions {
		r.join(members, direction)
	}
	awaitGreen(r.t, r.hosts)
	for key := range firstQuietKey + 2*quietKeys {
		if h := r.hosts[key%len(r.hosts)]; h.direction() == node.DirectionBoth {
			r.write(h, key)
		} else {
			r.write(r.hosts[0], key)
		}
	}
	nodetest.Pass(3 * noticed)
}

// join starts a new host. Its seeds are the two oldest hosts.
func (r *rollout) join(members string, direction node.Direction) *convertingHost {
	h := prepareConverting(r.rig, r.added, members, countsHits, func(c *node.Config) {
		c.Capture, c.ScanInterval = r.mode, 2*time.Second
		c.TombstoneMinAge, c.ForgetAfter = rolloutTombstoneAge, time.Hour
		nodetest.Forgets(c)
		c.Maps[0].Direction = direction
		c.Maps[0].Expire, c.Maps[0].Refresh = r.expire, r.expire/10
	})
	r.added++
	r.hosts = append(r.hosts, h)
	for _, each := range r.hosts {
		each.Config.Join = nil
		for _, seed := range r.hosts[:min(2, len(r.hosts))] {
			each.Config.Join = append(each.Config.Join, seed.Config.Bind.String())
		}
	}
	r.sent[h] = make(map[int]uint64)
	h.Up()
	return h
}

func (h *convertingHost) direction() node.Direction { return h.Config.Maps[0].Direction }

func (h *convertingHost) structText() string { return strings.Join(h.members, " ") }

func (h *convertingHost) has(key int) bool {
	_, has := h.Map.Get(countedKey(key))
	return has
}

func (r *rollout) side(members string) *side {
	if r.sides[members] == nil {
		r.sides[members] = &side{writes: make(map[int]keyWrite), counts: make(map[uint64]keyCount)}
	}
	return r.sides[members]
}

// note enters a program's write into the model. The agent of a host that only receives undoes it.
func (r *rollout) note(h *convertingHost, key int, w keyWrite) {
	r.written++
	w.number = r.written
	w.used = time.Now()
	if h.direction() != node.DirectionReceive {
		r.side(h.structText()).writes[key] = w
	}
	r.sent[h][key] = w.tenant
}

func (r *rollout) write(h *convertingHost, key int) {
	tenant := r.written + 1
	h.setTenant(key, tenant)
	r.note(h, key, keyWrite{tenant: tenant})
}

func (r *rollout) remove(h *convertingHost, key int) {
	h.remove(key)
	r.note(h, key, keyWrite{deleted: true})
}

// count adds to a key's counter. Like a program, it inserts an element that it does not find.
func (r *rollout) count(h *convertingHost, key int) {
	s := r.side(h.structText())
	w := s.writes[key]
	if !h.has(key) {
		w = keyWrite{}
		h.setTenant(key, 0)
	}
	if w.number == 0 || r.expire > 0 { // With refresh, a use is a write.
		r.note(h, key, w)
	}
	hits := 1 + r.random.Uint64N(100)
	h.add(key, "hits", hits)
	r.written++
	s.counts[r.written] = keyCount{key, hits}
}

// traffic lets each of the hosts write, delete and count. No key changes twice within one scan, because
// a scan cannot tell the order.
func (r *rollout) traffic(hosts ...*convertingHost) {
	keys := r.random.Perm(rolloutKeys)
	for i, h := range hosts {
		receives := h.direction() == node.DirectionReceive
		for _, key := range keys[2*i:][:2] {
			switch has := h.has(key); {
			case has && r.random.IntN(2) == 0:
				r.remove(h, key)
			case has || !receives: // A key that only a receiver has would stay there.
				r.write(h, key)
			}
		}
		if !receives {
			r.count(h, rolloutKeys+r.random.IntN(rolloutCounted))
		}
	}
	nodetest.Pass(noticed)
}

// judge compares the kernel maps of some hosts with the model.
func (r *rollout) judge(hosts ...*convertingHost) {
	r.t.Helper()
	for _, h := range hosts {
		s := r.side(h.structText())
		tenants, hits := make(map[int]uint64), make(map[int]uint64)
		for _, c := range s.counts {
			hits[c.key] += c.hits
		}
		for key, w := range s.writes {
			tenants[key] = w.tenant
			if r.hasExpired(h, key, w) {
				delete(tenants, key)
				delete(hits, key)
			}
		}
		if h.direction() == node.DirectionSend {
			tenants = maps.Clone(r.sent[h])
		} else {
			wantColumn(r.t, "hits", hits, h)
		}
		maps.DeleteFunc(tenants, func(_ int, tenant uint64) bool { return tenant == 0 })
		wantColumn(r.t, "tenant", tenants, h)
	}
}

// hasExpired reports whether a key's last write must have expired. Just after its time, a host may
// have the element or not.
func (r *rollout) hasExpired(h *convertingHost, key int, w keyWrite) bool {
	overdue := time.Since(w.used) - r.expire
	if r.expire == 0 || overdue < -r.expire/10 {
		return false
	}
	return overdue > 2*noticed || !h.has(key)
}

// These are the ways in which a host gets another struct.
const (
	underRunningAgent = iota
	programFirst
	agentFirst
	byReboot
	agentDies
	agentDiesAndReboots
	agentDiesAndLoaderRetries
	changeWays
)

// change gives a host another struct, which converts.
func (r *rollout) change(h *convertingHost, members string, way int) {
	r.t.Helper()
	r.side(members).convert(r.side(h.structText()))
	r.install(h, members, way, "map converted", "map converted", "map was reopened")
	r.judge(h)
}

// install gives a host an empty map of another struct. An agent dies at a message that each change
// logs, or at one of moments.
func (r *rollout) install(h *convertingHost, members string, way int, moments ...string) {
	r.t.Logf("%s gets %q in way %d", h.Config.Node, members, way)
	before := h.structText()
	clear(r.sent[h])
	switch way {
	case underRunningAgent:
		h.pin(members)
	case programFirst:
		h.Down(r.random.IntN(2) == 0)
		h.pin(members)
		h.Up()
	case agentFirst:
		h.Down(false)
		h.reboot(members)
		h.Kernel.Unpin(nodetest.Pin)
		h.Up()
		nodetest.Pass(3 * time.Second)
		h.pin(members)
	case byReboot:
		h.Down(true)
		h.reboot(members)
		h.Up()
	default:
		moments = append(moments, "map is no longer replicated here", "map bound")
		h.killAt(moments[r.random.IntN(len(moments))], func() { h.pin(members) })
		if way == agentDiesAndReboots {
			h.reboot(members)
		}
		if way == agentDiesAndLoaderRetries {
			h.pin(before)
			h.Up()
			nodetest.Pass(noticed)
			h.pin(members)
			break
		}
		h.Up()
	}
	nodetest.Pass(15 * time.Second)
}

func (r *rollout) anyWay() int { return r.random.IntN(changeWays) }

func (r *rollout) shuffled(hosts []*convertingHost) []*convertingHost {
	order := slices.Clone(hosts)
	r.random.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	return order
}

// end demands that all hosts are in sync, and have what the model has.
func (r *rollout) end() {
	r.t.Helper()
	awaitGreen(r.t, r.hosts)
	nodetest.Pass(noticed)
	r.judge(r.hosts...)
}

// upgrade rolls a struct forward and back.
func (r *rollout) upgrade() {
	r.start(oldStruct, slices.Repeat([]node.Direction{node.DirectionBoth}, 4)...)
	r.roll(grownStruct, firstQuietKey)
	r.roll(oldStruct, firstQuietKey+quietKeys)
}

// roll gives all hosts another struct. One host is off for so long that the others collect the
// tombstone of a key that it still has.
func (r *rollout) roll(members string, quietKey int) {
	last := len(r.hosts) - 1
	running, off := r.shuffled(r.hosts[:last]), r.hosts[last]
	off.Down(false)
	r.remove(running[0], quietKey)
	for i, h := range running {
		r.traffic(running...)
		r.change(h, members, r.anyWay())
		for range 1 + r.random.IntN(2) {
			r.traffic(running...)
		}
		if i == 0 { // The roll-out outlasts the tombstones' age.
			r.contest(quietKey+1, h, running[1])
			r.contest(quietKey+2, running[1], h)
			nodetest.Pass(3 * rolloutTombstoneAge)
			r.wantNoAlert(running)
		}
	}
	r.awaitNoTombstones(running)
	off.reboot(members)
	off.Up()
	r.end()
}

// contest lets one side write a key, which the other side deletes afterwards.
func (r *rollout) contest(key int, writer, deleter *convertingHost) {
	r.write(writer, key)
	nodetest.Pass(noticed)
	r.remove(deleter, key)
}

func (r *rollout) awaitNoTombstones(hosts []*convertingHost) {
	hasTombstones := func(h *convertingHost) bool { return h.MapStatus(r.t).Tombstones > 0 }
	for began := time.Now(); slices.ContainsFunc(hosts, hasTombstones); nodetest.Pass(time.Second) {
		if time.Since(began) > 10*rolloutTombstoneAge {
			r.t.Fatal("the tombstones stay after the roll-out")
		}
	}
}

func (r *rollout) wantNoAlert(hosts []*convertingHost) {
	for _, h := range hosts {
		if by := h.MapStatus(r.t).HeldBackBy; by != "" {
			r.t.Errorf("%s blames %s for the tombstones of a roll-out", h.Config.Node, by)
		}
	}
}

// directions rolls a struct forward and back, while one host only sends and another only receives.
// The new map of the sender stays empty, which must not look like deletes.
func (r *rollout) directions() {
	r.start(oldStruct, node.DirectionBoth, node.DirectionSend, node.DirectionReceive)
	for _, h := range r.shuffled(r.hosts) {
		r.traffic(r.hosts...)
		r.change(h, grownStruct, underRunningAgent)
	}
	for _, h := range r.shuffled(r.hosts) {
		r.traffic(r.hosts...)
		r.change(h, oldStruct, r.anyWay())
	}
	r.traffic(r.hosts...)
	r.end()
}

// outlastExpire lets the clients move away from the first host for longer than expire. They expire on
// its side, and must keep their sums. A client that has expired on both sides begins again at zero.
func (r *rollout) outlastExpire() {
	const idleKey = firstQuietKey
	r.expire = time.Minute
	r.start(oldStruct, node.DirectionBoth, node.DirectionBoth)
	order := r.shuffled(r.hosts)
	first, last := order[0], order[1]
	countFor := func(h *convertingHost, d time.Duration) {
		for began := time.Now(); time.Since(began) < d; nodetest.Pass(noticed) {
			for key := range rolloutCounted {
				r.count(h, rolloutKeys+key)
			}
		}
	}
	r.count(first, idleKey)
	countFor(first, noticed)
	r.change(first, grownStruct, r.anyWay())
	// Writes come only at the end, because an agent renews an entry that falls due while it fills a map.
	countFor(last, r.expire)
	r.traffic(last)
	r.judge(first)
	if r.random.IntN(2) == 0 { // A client returns early.
		r.traffic(first)
	}
	r.change(last, grownStruct, r.anyWay())
	countFor(first, rolloutTombstoneAge+noticed)
	r.side(grownStruct).dropCounts(idleKey)
	r.count(last, idleKey)
	r.end()
}

// refuse gives a host another struct, which does not convert. The loader does not retry, because
// the model cannot tell whether the agent had refused by then.
func (r *rollout) refuse(h *convertingHost, members string) {
	r.t.Helper()
	r.side(members).refuse(r.side(h.structText()))
	r.install(h, members, r.random.IntN(agentDiesAndLoaderRetries))
	r.judge(h)
}

// load loads a dump, of which from is the model. An entry that wins sets its sum, too.
func (r *rollout) load(h *convertingHost, dump string, from *side) {
	r.t.Helper()
	if _, err := h.Load(r.t.Context(), "flows", strings.NewReader(dump), node.LoadOptions{Counters: true}); err != nil {
		r.t.Fatal(err)
	}
	s := r.side(h.structText())
	for key, w := range from.writes {
		if !w.deleted && w.number > s.writes[key].number {
			s.writes[key] = w
			s.dropCounts(key)
			for number, c := range from.counts {
				if c.key == key {
					s.counts[number] = c
				}
			}
		}
	}
	nodetest.Pass(noticed)
	r.judge(h)
	h.wantInService(true, "")
}

// refusedRollback takes one host to a struct that does not convert, and back. The keys that it has
// deleted meanwhile stay deleted, and the other hosts lose nothing else.
func (r *rollout) refusedRollback() {
	r.start(grownStruct, node.DirectionBoth, node.DirectionBoth)
	r.traffic(r.hosts...)
	canary := r.shuffled(r.hosts)[0]
	r.refuse(canary, refusedStruct)
	canary.wantInService(false, dumpFile)
	r.write(canary, firstQuietKey)
	r.write(canary, firstQuietKey+1)
	r.traffic(r.hosts...)
	r.remove(canary, firstQuietKey)
	r.traffic(r.hosts...)
	nodetest.Pass(rolloutTombstoneAge + noticed)
	r.refuse(canary, grownStruct)
	r.traffic(r.hosts...)
	r.end()
}

// refusedLoad goes on after a refusal, with the dump that each host has saved. A late load undoes
// nothing that either side has written or deleted meanwhile.
func (r *rollout) refusedLoad() {
	r.start(grownStruct, node.DirectionBoth, node.DirectionBoth)
	r.traffic(r.hosts...)
	order := r.shuffled(r.hosts)
	first, last := order[0], order[1]
	saved := r.side(grownStruct).clone()
	r.refuse(first, refusedStruct)
	first.wantInService(false, dumpFile)
	r.contest(firstQuietKey, first, last)
	r.remove(last, firstQuietKey+1)
	r.traffic(r.hosts...)
	nodetest.Pass(rolloutTombstoneAge)
	r.load(first, string(first.Disk.Files()[dumpFile]), saved)
	r.contest(firstQuietKey+2, last, first)
	r.traffic(r.hosts...)
	r.refuse(last, refusedStruct)
	r.traffic(r.hosts...)
	r.load(last, string(last.Disk.Files()[dumpFile]), r.side(grownStruct))
	r.end()
}

// withoutEntries is what a new host says that is the first with its layout.
const withoutEntries = "only members with another layout"

// replace stops the old hosts for good, and starts new ones. Only the last old host is upgraded, and
// so brings all entries along.
func (r *rollout) replace() {
	r.start(oldStruct, node.DirectionBoth, node.DirectionBoth)
	order := r.shuffled(r.hosts)
	first := r.join(grownStruct, node.DirectionBoth)
	nodetest.Pass(2 * noticed)
	first.wantInService(false, withoutEntries)
	r.traffic(r.hosts...)
	r.wantLast(order[0], false)
	r.retire(order[0])
	r.traffic(r.hosts...)
	r.wantLast(order[1], true)
	r.change(order[1], grownStruct, r.anyWay())
	first.wantInService(true, "")
	r.wantLast(order[1], false)
	r.retire(order[1])
	r.join(grownStruct, node.DirectionBoth)
	r.end()
}

// replaceWithDump replaces all hosts. The first new host gets a dump of an old one.
func (r *rollout) replaceWithDump() {
	r.start(oldStruct, node.DirectionBoth, node.DirectionBoth)
	r.traffic(r.hosts...)
	order := r.shuffled(r.hosts)
	first := r.join(grownStruct, node.DirectionBoth)
	nodetest.Pass(2 * noticed)
	r.retire(order[0])
	first.wantInService(false, withoutEntries)
	r.load(first, jsonDump(r.t, order[1].Member), r.side(oldStruct))
	r.traffic(r.hosts...)
	second := r.join(grownStruct, node.DirectionBoth)
	r.retire(order[1])
	second.wantInService(true, "")
	r.traffic(r.hosts...)
	r.end()
}

// wantLast checks whether leave refuses, because a host is the last with its layout.
func (r *rollout) wantLast(h *convertingHost, want bool) {
	r.t.Helper()
	if got := h.MapStatus(r.t).LastOfLayout; got != want {
		r.t.Fatalf("%s is the last with its layout: %t, want %t", h.Config.Node, got, want)
	}
}

// retire stops a host for good. It leaves, or it dies and an operator removes it.
func (r *rollout) retire(h *convertingHost) {
	r.t.Helper()
	dies := r.random.IntN(2) == 0
	r.t.Logf("%s is gone; it has died: %t", h.Config.Node, dies)
	if !dies {
		h.Retire()
	}
	h.Down(dies)
	h.Kernel.Close()
	r.hosts = slices.DeleteFunc(r.hosts, func(other *convertingHost) bool { return other == h })
	if dies {
		nodetest.Until(r.t, h.Config.Node+" is removed", func() bool { return r.hosts[0].Remove(r.t.Context(), h.Config.Node) == nil })
	}
	nodetest.Pass(noticed)
}

// TestConvertRollout changes a struct while all hosts write, delete and count. Each story runs with
// hooks for even seeds, and by scan for odd ones.
func TestConvertRollout(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, story := range []struct {
		name string
		play func(*rollout)
	}{
		{"upgrade", (*rollout).upgrade},
		{"directions", (*rollout).directions},
		{"expire", (*rollout).outlastExpire},
		{"refusal and rollback", (*rollout).refusedRollback},
		{"refusal and load", (*rollout).refusedLoad},
		{"replace", (*rollout).replace},
		{"replace with a dump", (*rollout).replaceWithDump},
	} {
		for seed := range nodetest.Seeds(24) {
			t.Run(fmt.Sprint(story.name, "/seed ", seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					story.play(&rollout{
						t:      t,
						random: rand.New(rand.NewPCG(seed, 0)),
						rig:    nodetest.New(t, seed, nodetest.LAN),
						mode:   []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan}[seed%2],
						sides:  make(map[string]*side),
						sent:   make(map[*convertingHost]map[int]uint64),
					})
				})
			})
		}
	}
}
