package gossip

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/gossip/wire"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

// TestDecide: the whole table. Both sides of a meeting come to one result.
func TestDecide(t *testing.T) {
	for _, c := range []struct {
		ours, theirs wire.Stage
		how          meeting
		want         verdict // theirs has the smaller ID
	}{
		{wire.Seeking, wire.Formed, seedLeads, join},
		{wire.Seeking, wire.Alone, seedLeads, join},
		{wire.Seeking, wire.Seeking, seedLeads, join},
		{wire.Alone, wire.Seeking, seedLeads, invite},
		{wire.Forming, wire.Forming, seedLeads, join},
		{wire.Forming, wire.Alone, seedLeads, invite},
		{wire.Formed, wire.Formed, seedLeads, apart},
		{wire.Formed, wire.Alone, seedLeads, apart}, // it did not ask
		{wire.Seeking, wire.Formed, stranger, apart},
		{wire.Formed, wire.Formed, kin, join},
		{wire.Formed, wire.Alone, kin, invite},
	} {
		ours, theirs := wire.Cluster{ID: "b", Stage: c.ours}, wire.Cluster{ID: "a", Stage: c.theirs}
		if got := decide(ours, theirs, c.how); got != c.want {
			t.Errorf("ours %d, theirs %d, %d: verdict %d, want %d", c.ours, c.theirs, c.how, got, c.want)
		}
	}
	clusters := []wire.Cluster{{}}
	for _, id := range []string{"a", "b"} {
		for stage := wire.Seeking; stage <= wire.Formed; stage++ {
			clusters = append(clusters, wire.Cluster{ID: id, Stage: stage})
		}
	}
	for _, a := range clusters {
		for _, b := range clusters {
			for how := stranger; how <= kin; how++ {
				ab, ba := decide(a, b, how), decide(b, a, how)
				if a.ID != "" && b.ID != "" && (ab == join && ba == join || ab == invite && ba == invite) {
					t.Errorf("%v and %v, %d: verdicts %d and %d", a, b, how, ab, ba)
				}
			}
		}
	}
}

// bootstrap is a model of hosts that start for the first time: what decide and settle see of a
// cluster, without the network. Each step is one host's, and any number of steps of others may
// come before its next one.
type bootstrap struct {
	dice  *rand.Rand
	hosts []*founder
}

type founder struct {
	wire.Cluster
	seeds   []int
	up      bool
	asked   map[int]bool
	reached map[int]bool
	knows   map[int]wire.Cluster // other members, as they were when last heard
}

// newBootstrap draws seeds. All lead, over other hosts, to one of them: so hosts that do not
// know each other's clusters cannot each be complete.
func newBootstrap(seed uint64) *bootstrap {
	b := &bootstrap{dice: rand.New(rand.NewPCG(seed, 11))}
	n := 2 + b.dice.IntN(6)
	shape := b.dice.IntN(5)
	for i := range n {
		h := &founder{asked: make(map[int]bool), reached: make(map[int]bool), knows: make(map[int]wire.Cluster)}
		h.ID = fmt.Sprintf("%016x", b.dice.Uint64())
		switch shape {
		case 0: // all the same ones
			for s := range min(n, 3) {
				h.seeds = append(h.seeds, s)
			}
		case 1: // all others
			for s := range n {
				h.seeds = append(h.seeds, s)
			}
		case 2: // a ring
			h.seeds = []int{(i + 1) % n}
		case 3: // a chain with a first host that has none
			if i > 0 {
				h.seeds = []int{i - 1}
			}
		default: // some earlier one, and any others
			if i > 0 {
				h.seeds = append(h.seeds, b.dice.IntN(i))
			}
			for range b.dice.IntN(3) {
				h.seeds = append(h.seeds, b.dice.IntN(n))
			}
		}
		b.hosts = append(b.hosts, h)
	}
	return b
}

func (b *bootstrap) settle(i int) {
	h := b.hosts[i]
	all := true
	for _, s := range h.seeds {
		if _, member := h.knows[s]; member || s == i {
			h.reached[s] = true
		}
		all = all && h.reached[s]
	}
	var others []wire.Cluster
	names := []string{fmt.Sprint(i)}
	for j, o := range h.knows {
		others, names = append(others, o), append(names, fmt.Sprint(j))
	}
	h.Members = 0
	if all {
		h.Members = hashMembers(slices.Values(names))
	}
	h.Cluster = settle(h.Cluster, others, false)
}

// hears has a host learn that another one is of a cluster.
func (b *bootstrap) hears(i, j int, c wire.Cluster) {
	h := b.hosts[i]
	if _, member := h.knows[j]; i != j && (member || decide(h.Cluster, c, stranger) == one) {
		h.knows[j] = c
	}
}

// exchange is a push/pull: each learns what the other one knows, unless they are apart.
func (b *bootstrap) exchange(i, j int) {
	for from, to := range map[int]int{i: j, j: i} {
		known := map[int]wire.Cluster{from: b.hosts[from].Cluster}
		for o, c := range b.hosts[from].knows {
			known[o] = c
		}
		for o, c := range known {
			b.hears(to, o, c)
		}
	}
}

// dial is one attempt at a seed, or at a member whose ID differs.
func (b *bootstrap) dial(i, j int, how meeting) {
	h, o := b.hosts[i], b.hosts[j]
	if !o.up {
		h.asked[j] = true
		return
	}
	switch decide(h.Cluster, o.Cluster, how) {
	case one:
		b.exchange(i, j)
	case join:
		h.ID, h.Stage = o.ID, o.Stage
	case invite:
		asked := true
		for _, s := range o.seeds {
			asked = asked && (s == j || o.asked[s])
		}
		if asked && decide(o.Cluster, h.Cluster, how) == join {
			o.ID, o.Stage = h.ID, h.Stage
		}
	}
	h.asked[j] = true
}

func (b *bootstrap) step(i int) {
	h := b.hosts[i]
	if !h.up {
		return
	}
	switch b.dice.IntN(4) {
	case 0:
		b.settle(i)
	case 1:
		if len(h.seeds) > 0 {
			if s := h.seeds[b.dice.IntN(len(h.seeds))]; s != i {
				b.dial(i, s, seedLeads)
			}
		}
	default:
		for j, c := range h.knows { // some member
			if now := b.hosts[j].Cluster; b.dice.IntN(2) == 0 {
				b.hears(i, j, now)
			} else if c.ID != h.ID {
				b.dial(i, j, kin)
			} else {
				b.exchange(i, j)
			}
			break
		}
	}
}

func (b *bootstrap) whole() bool {
	for _, h := range b.hosts {
		if h.ID != b.hosts[0].ID || h.Stage != wire.Formed || len(h.knows) != len(b.hosts)-1 {
			return false
		}
	}
	return true
}

// TestBootstrapsNeverEndSplit: whatever the seeds, the order and the pauses.
func TestBootstrapsNeverEndSplit(t *testing.T) {
	t.Parallel()
	for seed := range testseed.Range(3000) {
		b := newBootstrap(seed)
		for range b.dice.IntN(200) { // some are up for long before others
			i := b.dice.IntN(len(b.hosts))
			b.hosts[i].up = b.hosts[i].up || b.dice.IntN(10) == 0
			for range b.dice.IntN(8) { // and the others stand still
				b.step(i)
			}
		}
		for _, h := range b.hosts {
			h.up = true
		}
		steps := 0
		for ; !b.whole() && steps < 100_000; steps++ {
			b.step(b.dice.IntN(len(b.hosts)))
		}
		if !b.whole() {
			for i, h := range b.hosts {
				t.Logf("%d: %v seeds %v knows %v", i, h.Cluster, h.seeds, h.knows)
			}
			t.Fatalf("seed %d: not one cluster after %d steps", seed, steps)
		}
	}
}
