package gossip

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
	testseed "github.com/mapgossip/mapgossip/test/seed"
)

func hostAddr(i int) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i + 1)}), DefaultPort)
}

func hostAddrs(hosts ...int) (addrs []netip.AddrPort) {
	for _, i := range hosts {
		addrs = append(addrs, hostAddr(i))
	}
	return addrs
}

func TestBelongs(t *testing.T) {
	for name, c := range map[string]struct {
		callee      wire.Card
		isNew, want bool
	}{
		"a common address":           {callee: wire.Card{Seeds: hostAddrs(2, 3)}, want: true},
		"seeds that lead each way":   {callee: wire.Card{Seeds: hostAddrs(0), Leads: []string{"caller"}}, want: true},
		"a new caller":               {callee: wire.Card{Seeds: hostAddrs(3)}, isNew: true, want: true},
		"a callee without seeds":     {callee: wire.Card{Seedless: true}, want: true},
		"one seed alone":             {callee: wire.Card{Seeds: hostAddrs(3), Leads: []string{"another"}}},
		"a callee that says nothing": {},
	} {
		caller, callee := party{name: "caller", Card: wire.Card{Seeds: hostAddrs(1, 2), BySeed: true}}, party{Card: c.callee}
		if got := belongs(caller, callee, c.isNew); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
		if caller.BySeed = false; belongs(caller, callee, c.isNew) {
			t.Errorf("%s: a remembered address is an invitation", name)
		}
	}
}

// TestRank: of two clusters, just one takes over the ID of the other one, and does not take it back.
func TestRank(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	older, younger := wire.NewClusterID(now, []byte{255, 255, 255}), wire.NewClusterID(now.Add(time.Second), []byte{0, 0, 0})
	for s := wire.Seeking; s <= wire.Formed; s++ {
		for o := wire.Seeking; o <= wire.Formed; o++ {
			winner, loser := wire.Cluster{ID: older, Stage: s}, wire.Cluster{ID: younger, Stage: o}
			if s == wire.Seeking && o != wire.Seeking {
				winner, loser = loser, winner
			}
			after := adopt(loser, winner)
			if !outranks(winner, loser) || outranks(loser, winner) || !outranks(after, loser) || after.Stage < loser.Stage ||
				follow(loser, []wire.Cluster{after}).ID != winner.ID || follow(after, []wire.Cluster{loser}).ID != winner.ID {
				t.Errorf("%v should outrank %v, which becomes %v", winner, loser, after)
			}
		}
	}
}

// bootstrap is a model of hosts: what identity.go sees of them, without the network. Each step is one
// host's, and any number of steps of others may come before its next one.
type bootstrap struct {
	dice  *rand.Rand
	hosts []*founder // by address
	boots int
}

type founder struct {
	party
	seeds []int
	up    bool
	isNew bool
	peers map[*founder]bool
}

// newBootstrap draws seeds that say that all hosts belong together.
func newBootstrap(seed uint64) *bootstrap {
	b := &bootstrap{dice: rand.New(rand.NewPCG(seed, 11))}
	n := 2 + b.dice.IntN(6)
	shape := b.dice.IntN(6)
	for i := range n {
		var seeds []int
		switch shape {
		case 0: // all the same ones
			for s := range min(n, 3) {
				seeds = append(seeds, s)
			}
		case 1: // all others
			for s := range n {
				if s != i {
					seeds = append(seeds, s)
				}
			}
		case 2: // a ring
			seeds = []int{(i + 1) % n}
		case 3: // a chain with a first host that has none
			if i > 0 {
				seeds = []int{i - 1}
			}
		case 4: // a tree
			if i > 0 {
				seeds = []int{b.dice.IntN(i)}
			}
		default: // the first host, and any others
			seeds = []int{0}
			for range b.dice.IntN(3) {
				seeds = append(seeds, b.dice.IntN(n))
			}
		}
		b.hosts = append(b.hosts, b.boot(seeds))
	}
	return b
}

// boot returns a host with an empty disk and a new name. Its clock may be wrong.
func (b *bootstrap) boot(seeds []int) *founder {
	b.boots++
	h := &founder{seeds: seeds, isNew: true}
	h.name, h.peers = fmt.Sprint(b.boots), map[*founder]bool{h: true}
	h.ID = wire.NewClusterID(time.Unix(b.dice.Int64N(1000), 0), []byte{0, 0, byte(b.boots)})
	h.Card = wire.Card{Seeds: hostAddrs(seeds...), Seedless: len(seeds) == 0}
	return h
}

// replace puts another host at an address.
func (b *bootstrap) replace(i int, seeds []int) {
	for _, h := range b.hosts {
		delete(h.peers, b.hosts[i])
	}
	b.hosts[i] = b.boot(seeds)
	b.hosts[i].up = true
}

// step has a host call a seed or any other address, or hear of its peers.
func (b *bootstrap) step(h *founder) {
	at := b.dice.IntN(len(b.hosts))
	o, caller := b.hosts[at], h.party
	caller.BySeed = slices.Contains(h.seeds, at)
	switch {
	case !h.up || !o.up || o == h:
	case h.peers[o]:
		h.Cluster = follow(h.Cluster, []wire.Cluster{o.Cluster})
		for p := range o.peers {
			h.peers[p] = h.peers[p] || p.ID == h.ID
		}
	case o.ID == h.ID || belongs(caller, o.party, h.isNew):
		if outranks(o.Cluster, h.Cluster) {
			h.Cluster = adopt(h.Cluster, o.Cluster)
		} else {
			o.Cluster = adopt(o.Cluster, h.Cluster)
		}
		h.peers[o], o.peers[h] = true, true
	case caller.BySeed && !slices.Contains(h.Leads, o.name):
		h.Leads = append(h.Leads, o.name)
	}
	h.isNew = h.isNew && !(caller.BySeed && o != h && h.peers[o])
}

func (b *bootstrap) steps(n int) {
	for range n {
		b.step(b.hosts[b.dice.IntN(len(b.hosts))])
	}
}

// ends runs until each group is one cluster of its own, and fails if that does not happen.
func (b *bootstrap) ends(t *testing.T, seed uint64, groups ...[]*founder) {
	t.Helper()
	right := func() bool {
		for i, group := range groups {
			for _, h := range group {
				if h.ID != group[0].ID || i > 0 && h.ID == groups[0][0].ID || slices.ContainsFunc(group, func(o *founder) bool { return !h.peers[o] }) {
					return false
				}
			}
		}
		return true
	}
	for range 1000 {
		if b.steps(10 * len(b.hosts)); right() {
			return
		}
	}
	for i, h := range b.hosts {
		t.Logf("%d: %v, seeds %v", i, h.Cluster, h.seeds)
	}
	t.Fatalf("seed %d: not %d clusters", seed, len(groups))
}

// TestBootstrapsNeverEndSplit: whatever the order of starts and the pauses.
func TestBootstrapsNeverEndSplit(t *testing.T) {
	t.Parallel()
	for seed := range testseed.Range(3000) {
		b := newBootstrap(seed)
		for _, i := range b.dice.Perm(len(b.hosts)) {
			b.hosts[i].up = true
			b.steps(b.dice.IntN(3) * b.dice.IntN(100))
		}
		b.ends(t, seed, b.hosts)
	}
}

// TestReplacementsNeverEndSplit: hosts with the same seeds are replaced in any order, seeds included. A second
// cluster inherits addresses, those of seeds too, and stays apart.
func TestReplacementsNeverEndSplit(t *testing.T) {
	t.Parallel()
	for seed := range testseed.Range(500) {
		b := &bootstrap{dice: rand.New(rand.NewPCG(seed, 13))}
		ours, theirs := []int{0, 1}[:1+b.dice.IntN(2)], []int{7}
		for range 6 {
			b.hosts = append(b.hosts, b.boot(ours))
		}
		b.hosts = append(b.hosts, b.boot(theirs), b.boot(theirs))
		for _, h := range b.hosts {
			h.up = true
		}
		for range 10 {
			b.replace(b.dice.IntN(6), ours)
			b.steps(b.dice.IntN(3) * b.dice.IntN(100))
		}
		b.ends(t, seed, b.hosts[:6], b.hosts[6:])
		for slices.ContainsFunc(b.hosts[2:6], func(h *founder) bool { return h.isNew }) {
			b.steps(10)
		}
		b.replace(0, theirs)
		b.replace(1, theirs)
		b.steps(500)
		b.ends(t, seed, b.hosts[2:6], slices.Concat(b.hosts[:2], b.hosts[6:]))
	}
}
