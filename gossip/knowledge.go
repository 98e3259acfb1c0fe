package gossip

import (
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/mapgossip/mapgossip/gossip/transport"
	"github.com/mapgossip/mapgossip/internal/random"
)

// knowledge is all that this member knows of members, maps, seeds and its cluster, and what follows
// from that. One mutex guards it, because news of one changes the others. It asks nobody, and starts
// no goroutine: it wakes those who do.
type knowledge struct {
	cfg    Config
	log    *slog.Logger
	random *rand.Rand    // of Config.Random; safe for concurrent use
	begun  atomic.Bool   // Run was called
	ready  chan struct{} // closed once Ready is true

	membersChanged  chan struct{} // a token: membership changed, look for duplicates
	news            chan struct{} // a token: memberlist has news to pass on
	memberMet       chan struct{} // a token: a member was met, make sure that others hear of it
	identityChanged chan struct{} // a token: see what the members say of the cluster

	mu       sync.Mutex // guards what follows, and the fields of members, maps and contacts
	closed   bool
	notes    []func() // log lines to write once mu is unlocked
	members  members
	maps     localMaps // some fields need no lock, and say so
	contacts contacts
	identity identity

	address   transport.Choice // at which others reach this member
	lost      bool             // the host does not have it at present, and no other one
	movedFrom string           // the address before, until another member is reached from the present one
}

// newKnowledge returns what a member knows before it meets another one.
func newKnowledge(cfg Config) *knowledge {
	k := &knowledge{
		cfg:             cfg,
		log:             cfg.Logger,
		random:          random.New(cfg.Random),
		ready:           make(chan struct{}),
		membersChanged:  make(chan struct{}, 1),
		news:            make(chan struct{}, 1),
		memberMet:       make(chan struct{}, 1),
		identityChanged: make(chan struct{}, 1),
		members:         members{byName: make(map[string]*member), duplicates: make(map[string]string)},
	}
	k.contacts = newContacts(cfg.Seeds, cfg.Known, k.loadIdentity())
	k.settleLocked() // no one else knows k yet
	k.restoreGoneLocked(cfg.Identity)
	k.maps.add(cfg.Maps...)
	k.maps.origin = cfg.Origin
	return k
}

// Ready reports whether this member joined and completed a first exchange with
// one member, or has no seeds; otherwise the reasons in words. Once true it stays true, but
// while this host has lost its address, and until another member is reached from a new one.
func (k *knowledge) Ready() (bool, []string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if why := k.strayLocked(); why != "" {
		return false, []string{why}
	}
	if k.isReady() {
		return true, nil
	}
	if !k.begun.Load() && !k.closed {
		return false, []string{"not running yet"}
	}
	if len(k.members.peers()) > 0 { // else it was a member that has gone again
		return false, []string{"joined, but the first exchange with a member is not complete"}
	}
	var seeds []string
	for _, s := range k.contacts.seeds {
		seeds = append(seeds, s.text)
	}
	reasons := []string{"no member reached yet of the seeds " + strings.Join(seeds, ", ")}
	for _, s := range k.contacts.seeds {
		if s.problem != "" {
			reasons = append(reasons, "seed "+s.text+": "+s.problem)
		}
	}
	return false, reasons
}

func (k *knowledge) becomeReady() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isReady() {
		return
	}
	close(k.ready)
	k.fillAloneLocked()
	if !k.maps.allFilled() {
		k.announceLocked() // members that were not asked yet may have them
	}
}

func (k *knowledge) isReady() bool {
	select {
	case <-k.ready:
		return true
	default:
		return false
	}
}

// noteLocked has a log line written after unlock. A log may be slow, and its
// receiver may call the Cluster.
func (k *knowledge) noteLocked(write func()) { k.notes = append(k.notes, write) }

// unlock unlocks mu and writes the notes.
func (k *knowledge) unlock() {
	notes := k.notes
	k.notes = nil
	k.mu.Unlock()
	for _, write := range notes {
		write()
	}
}
