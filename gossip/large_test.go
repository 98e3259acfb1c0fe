package gossip

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/test/need"
)

const (
	largeSize     = 40
	largeProofAge = 30 * time.Second
)

func numberedAddr(i int) string { return fmt.Sprintf("10.1.%d.%d:7946", i/250, i%250+1) }

// openNumbered opens member i of a cluster whose seeds are the members 0 and 1.
func (w *world) openNumbered(i int, change func(i int, c *Config)) *agent {
	m, err := w.open(fmt.Sprint("n", i), numberedAddr(i), func(c *Config) {
		if c.Seeds = []string{numberedAddr(0), numberedAddr(1)}; change != nil {
			change(i, c)
		}
	})
	if err != nil {
		w.t.Fatal(err)
	}
	return m
}

// growTo starts 50 members a second until the cluster has the given size, and waits until all
// members are in sync.
func (w *world) growTo(size int, change func(i int, c *Config)) {
	w.t.Helper()
	for i := len(w.members); i < size; i++ {
		w.openNumbered(i, change).run()
		time.Sleep(20 * time.Millisecond)
	}
	awaitSync(w.t, 3*time.Minute, w.members)
}

// objection returns "" if m sees exactly size living members and all are in sync. Otherwise it says
// what is wrong.
func objection(m *agent, size int) string {
	if ok, why := m.Filled("flows"); !ok {
		return m.node + ": " + why
	}
	living := slices.DeleteFunc(m.Members(), func(o Member) bool { return o.State == StateDead })
	if len(living) != size {
		return fmt.Sprintf("%s sees %d members", m.node, len(living))
	}
	if i := slices.IndexFunc(living, func(o Member) bool { return !o.InSync }); i >= 0 {
		return fmt.Sprintf("%s sees %+v", m.node, living[i])
	}
	return ""
}

func awaitSync(t *testing.T, limit time.Duration, members []*agent) {
	t.Helper()
	began := time.Now()
	for _, m := range members {
		for why := objection(m, len(members)); why != ""; why = objection(m, len(members)) {
			if time.Since(began) > limit {
				t.Fatalf("not in sync within %v: %s", limit, why)
			}
			time.Sleep(time.Second)
		}
	}
	t.Logf("%d members are in sync after %v", len(members), time.Since(began))
}

func staysInSync(t *testing.T, d time.Duration, members []*agent) {
	t.Helper()
	for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
		for _, m := range members {
			if why := objection(m, len(members)); why != "" {
				t.Fatalf("after %v: %s", time.Since(began), why)
			}
		}
	}
}

// wantVerdict checks that all other members say that target is not in sync, for the right cause.
func (w *world) wantVerdict(target *agent, cause func(Member) bool) {
	w.t.Helper()
	for _, m := range w.members {
		for _, o := range m.Members() {
			if m != target && o.Node == target.node && (o.InSync || !cause(o)) {
				w.t.Fatalf("%s sees %+v", m.node, o)
			}
		}
	}
}

// keepWriting changes a key twice a second, so that the digests in summaries are always out of date.
func keepWriting(m *agent, mapName string) {
	m.life.launch(func() {
		for i := 0; m.life.ctx.Err() == nil; i++ {
			m.put(mapName, key(0), value(i))
			time.Sleep(500 * time.Millisecond)
		}
	})
}

func TestLargeClusterReportsFaults(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		w.growTo(largeSize, func(_ int, c *Config) { c.Maps[0].Outline = denyFirst })
		keepWriting(w.members[3], "flows")
		staysInSync(t, 2*largeProofAge, w.members)
		far := w.members[20]
		refuse := func(err error) {
			far.replica.mu.Lock()
			defer far.replica.mu.Unlock()
			far.failing = err
		}
		for _, fault := range []struct {
			name       string
			begin, end func()
			limit      time.Duration
			cause      func(Member) bool
		}{
			{"full map", func() { far.SetMissing("flows", Missing{Waiting: 7}) }, func() { far.SetMissing("flows", Missing{}) },
				largeProofAge / 2, func(m Member) bool { return m.Missing["flows"].Waiting == 7 }},
			{"other layout", func() { far.SetOutline("flows", portFirst) }, func() { far.SetOutline("flows", dropFirst) },
				largeProofAge / 2, func(m Member) bool { return m.OtherLayouts["flows"] != "" }},
			{"other entries", func() { refuse(fmt.Errorf("refused")) }, func() { refuse(nil) },
				largeProofAge + time.Second, func(m Member) bool { return len(m.Differ) == 1 }},
			{"stalled event loop", func() { far.setLag(largeProofAge + 2*time.Second) }, func() { far.setLag(0) },
				largeProofAge + time.Second, func(m Member) bool { return m.State == StateAlive }},
		} {
			t.Log(fault.name)
			fault.begin()
			time.Sleep(fault.limit)
			w.wantVerdict(far, fault.cause)
			fault.end()
			awaitSync(t, 2*largeProofAge, w.members)
		}
	})
}

// A large cluster converges after a partition. Each half counts as a small cluster meanwhile, so
// the size crosses the threshold in both directions.
func TestLargeClusterHeals(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		w.growTo(largeSize, nil)
		var addrs []string
		for _, m := range w.members {
			addrs = append(addrs, m.addr)
		}
		for _, cut := range []int{largeSize / 2, largeSize - 4} {
			w.net.Partition(addrs[:cut], addrs[cut:])
			w.members[0].put("flows", key(cut), value(1))
			w.members[cut].put("flows", key(cut+1), value(2))
			awaitSync(t, 3*time.Minute, w.members[:cut])
			awaitSync(t, 3*time.Minute, w.members[cut:])
			w.net.Heal()
			within(t, time.Minute, "a first yes", func() bool { return objection(w.members[0], largeSize) == "" })
			if !same("flows", w.members...)() {
				t.Fatal("a member says yes although entries differ")
			}
			awaitSync(t, time.Minute, w.members)
		}
	})
}

// After a restart of all members, no member can serve an initial sync, and each has an entry that
// no other member has. Every member must get all entries before it is ready.
func TestLargeClusterFillsWithoutSource(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		w.growTo(largeSize, nil)
		before, identities := w.members, make([][]byte, largeSize)
		for i, m := range before {
			identities[i] = m.Identity()
		}
		w.end()
		w.members = nil
		for i := range before {
			m := w.openNumbered(i, func(i int, c *Config) { c.Identity = identities[i] })
			m.fill("flows", 1, i)
			if _, err := m.net.me().list.Join([]string{numberedAddr(0)}); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range w.members { // Readiness covers only known members, so all meet before they run.
			if _, err := m.net.me().list.Join([]string{numberedAddr(0)}); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range w.members {
			m.run()
		}
		awaitComplete(t, "flows", w.members)
		awaitSync(t, time.Minute, w.members)
	})
}

// A large cluster stays in sync although only four members share a second map.
func TestLargeClusterOfUnequalMembers(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		rare := flows
		rare.Name = "rare"
		w.growTo(largeSize, func(i int, c *Config) { c.Zone = fmt.Sprint("zone", i%3) })
		holders := []*agent{w.members[7], w.members[17], w.members[27], w.members[37]}
		for i, m := range holders {
			m.create(rare)
			m.fill(rare.Name, 1, i)
			m.SetParts([]Part{{Map: rare.Name, Members: []string{"n*7"}}})
			if err := m.Add(rare); err != nil {
				t.Fatal(err)
			}
		}
		awaitComplete(t, rare.Name, holders)
		keepWriting(holders[0], rare.Name)
		keepWriting(w.members[5], "flows")
		time.Sleep(largeProofAge)
		staysInSync(t, largeProofAge, w.members)
		for _, full := range w.members[5:7] {
			full.SetMissing("flows", Missing{Waiting: 1})
			time.Sleep(largeProofAge / 2)
			w.wantVerdict(full, func(m Member) bool { return len(m.Missing) == 1 })
		}
	})
}

// awaitComplete waits until all members have finished the initial sync of a map. It fails if a
// member finishes without the one entry that each member has contributed.
func awaitComplete(t *testing.T, mapName string, members []*agent) {
	t.Helper()
	t.Log("filled after", within(t, time.Minute, "filled", func() bool {
		all := true
		for _, m := range members {
			ok, _ := m.Filled(mapName)
			if all = all && ok; ok && m.len(mapName) < len(members) {
				t.Fatalf("%s is filled with %d of %d entries", m.node, m.len(mapName), len(members))
			}
		}
		return all
	}))
}

func TestLargeClusterKeepsTombstonesForAll(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		w.growTo(largeSize, nil)
		// advance updates each member's progress as a Node does, and counts the members that could
		// drop the tombstone.
		advance := func(d time.Duration, deleted int64) (stable int) {
			for end := time.Now().Add(d); time.Now().Before(end) && stable < largeSize; time.Sleep(time.Second) {
				stable = 0
				for _, m := range w.members {
					now := time.Now().UnixNano()
					heard, _ := m.Taking("flows")
					_ = m.Read(t.Context(), "flows", func(s *crdt.Store) {
						s.Progress().Update(m.node, now, now, heard, time.Hour, false)
						if !s.Progress().WaitsFor("n35", now, time.Hour) {
							t.Fatalf("%s does not wait for n35", m.node)
						}
						if at, _, _ := s.Progress().Stable(now, time.Hour); at >= deleted {
							stable++
						}
					})
				}
			}
			return stable
		}
		w.net.Stall(numberedAddr(35))
		w.members[2].put("flows", key(1), nil)
		deleted := time.Now().UnixNano()
		if n := advance(90*time.Second, deleted); n > 0 {
			t.Fatalf("%d members would drop a tombstone that n35 does not have", n)
		}
		w.net.Resume(numberedAddr(35))
		if n := advance(3*time.Minute, deleted); n < largeSize {
			t.Fatalf("only %d members would drop the tombstone", n)
		}
	})
}

func TestLargeClusterFillsDuringRollout(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		for i := range 70 {
			m := w.openNumbered(i, func(_ int, c *Config) { c.Origin = time.Now().UnixNano() })
			if i < 2 { // Seeds that start together can both adopt another cluster ID, and then wait for an initial sync.
				m.Cluster.mu.Lock()
				m.maps.unfill()
				m.Cluster.mu.Unlock()
			}
			m.run()
			time.Sleep(250 * time.Millisecond)
		}
		if !slices.ContainsFunc(w.members, func(m *agent) bool { return filled("flows", m)() }) {
			t.Error("no member is filled")
		}
	})
}

// TestDeletionsTravelInSummaries: in a large cluster, every member learns of a change of one
// member's options. A member that reports none is left out.
func TestDeletionsTravelInSummaries(t *testing.T) {
	need.Long(t)
	virtual(t, lan, func(t *testing.T, w *world) {
		w.growTo(largeSize, func(int, *Config) {})
		odd, reporting := w.members[1], w.members[1:]
		for _, m := range reporting {
			m.SetParts([]Part{{Map: "flows", Deletion: "usual"}})
		}
		for _, text := range []string{"other", "usual"} {
			odd.SetParts([]Part{{Map: "flows", Deletion: text}})
			time.Sleep(largeProofAge / 2)
			for _, m := range w.members {
				got := m.Deletions("flows")
				if !slices.Contains(got[text], odd.cfg.Node) || len(got["usual"])+len(got["other"]) != len(reporting) || got[""] != nil {
					t.Fatalf("after %q, %s knows %q", text, m.cfg.Node, got)
				}
			}
		}
	})
}
