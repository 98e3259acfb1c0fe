package chaos

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/node"
)

// TestReturns tells stories of hosts with complete state that return after the tombstones' age,
// of loaders that fill a map, of reloads that drop one, and of entries that arrive late. Clocks,
// disks and hooks work, so the kernel maps must also end with the outcome of each promise. It takes
// the same variables as TestChaos.
func TestReturns(t *testing.T) { tellSeeds(t, drawReturns) }

const (
	sparePin     = "/sys/fs/bpf/spare" // The agent keeps this map when a reload drops the other one.
	firstNewKey  = 100_000             // Only loaders write the keys from here on, each one once.
	fillDuration = 10 * time.Second    // A returning member has the cluster's entries after this time.
)

// promise is the write with which a key must end on all hosts. A key has none while its writes
// are too close to be ordered.
type promise struct {
	write int    // The index is that of chaosHistory.writes.
	rule  string // Another outcome breaks this rule.
}

// promiseLast makes a program's latest write the promise of its key, if that write is provably
// the newest one. The writer's store had the entry stored at that time.
func (c *chaosRun) promiseLast(h *chaosHost, stored crdt.Entry, known bool) {
	last := len(c.history.writes) - 1
	w := c.history.writes[last]
	delete(c.promises, w.key)
	// A scan cannot find the delete of a key that the store lacks.
	if !c.returns || !c.watches(h, c.scan+chaosSettles) || w.deleted && (!known || stored.Deleted) {
		return
	}
	lastRead := w.at.Add(-c.scan - chaosSettles).UnixNano()
	checked := map[int]bool{h.index: true}
	for _, i := range slices.Backward(c.history.key(w.key).writes) {
		other := c.history.writes[i]
		if checked[other.host] || other.overruled {
			continue
		}
		if !other.seen || other.version.Time.Wall >= lastRead {
			return
		}
		checked[other.host] = true
	}
	c.promises[w.key] = promise{last, "newest write undone"}
}

// watches reports whether a host's agent has replicated the present kernel map for a time.
func (c *chaosRun) watches(h *chaosHost, d time.Duration) bool {
	return h.agent != nil && !h.agent.leaving && h.dropped.IsZero() &&
		min(time.Since(h.agent.began), time.Since(h.mapSince)) >= d
}

// excuse withdraws the promises of the writes that a host's agent has had no time to publish. Call
// it before the agent or the map goes away.
func (c *chaosRun) excuse(h *chaosHost) {
	needs := c.scan + fillDuration
	maps.DeleteFunc(c.promises, func(_ string, p promise) bool {
		w := c.history.writes[p.write]
		return w.host == h.index && !w.seen && (time.Since(w.at) < needs || !c.watches(h, needs))
	})
}

// load pins a new map that a loader has filled: with some keys of the programs, and with new keys.
func (c *chaosRun) load(h *chaosHost, first, keys, newKeys int, dice *rand.Rand) error {
	c.history.unwatched(h.index)
	h.newMap(&c.chaosStory)
	h.mapSince = time.Now()
	put := func(key, write []byte) error { return h.m.Write(key, h.fieldValue(write, 0), 0) }
	if h.loaded == nil {
		h.loaded = make(map[string]string)
	}
	var errs []error
	for i := first; i < first+keys; i++ {
		key := number(i)
		if e, has := h.held[string(key)]; has && !e.Deleted && dice.IntN(2) == 0 {
			h.loaded[string(key)] = writeOf(e.Value)
			errs = append(errs, put(key, []byte(writeOf(e.Value))))
			continue
		}
		overruled := c.overrules(h, string(key))
		if !overruled {
			delete(c.promises, string(key))
		}
		h.loaded[string(key)] = string(c.history.next())
		errs = append(errs, put(key, c.history.next()))
		c.history.add(chaosWrite{host: h.index, key: string(key), at: time.Now(), overruled: overruled})
	}
	for range newKeys {
		key := number(firstNewKey + len(c.history.writes))
		c.promises[string(key)] = promise{len(c.history.writes), "new key deleted"}
		errs = append(errs, put(key, c.history.next()))
		c.history.add(chaosWrite{host: h.index, key: string(key), at: time.Now()})
	}
	return errors.Join(errs...)
}

// overrules reports whether the host's state or the cluster surely knows a key, so that a loader's
// value must lose. A loader may add a key whose tombstone is old, and change a value that it has
// written itself.
func (c *chaosRun) overrules(h *chaosHost, key string) bool {
	if e, has := h.held[key]; has && !e.Deleted {
		deleted := c.history.key(key).after(e.Version)
		gotTombstone := deleted != nil && deleted.Time.Wall < h.observed.Add(fillDuration).UnixNano() // A leaving host goes on receiving.
		return !gotTombstone && writeOf(e.Value) != h.loaded[key]
	}
	if e, has := h.held[key]; has && time.Since(time.Unix(0, e.Version.Time.Wall)) < c.minAge-fillDuration {
		return true
	}
	p, promised := c.promises[key]
	return promised && c.history.writes[p.write].seen && !c.history.writes[p.write].deleted
}

// configured returns the maps of a host's configuration in a story of returns.
func (h *chaosHost) configured() []node.MapConfig {
	flows, spare := node.MapConfig{Name: "flows", Target: pin}, node.MapConfig{Name: "spare", Target: sparePin}
	if !h.dropped.IsZero() {
		return []node.MapConfig{spare}
	}
	if h.fields {
		flows.Fields = chaosFields
	}
	return []node.MapConfig{flows, spare}
}

// drop takes the map out of a host's configuration. The others count the host as one that left.
func (c *chaosRun) drop(h *chaosHost) error {
	if !h.dropped.IsZero() {
		return nil
	}
	if err := c.observe(h); err != nil {
		return err
	}
	c.history.unwatched(h.index)
	h.dropped, h.out = time.Now(), time.Now()
	return h.reload()
}

// restore puts a dropped map back. For that map, the agent is like a new one. It need not put its
// whole state back into the store, so only the promises hold it to that state.
func (c *chaosRun) restore(h *chaosHost) error {
	if h.dropped.IsZero() {
		return nil
	}
	if away := time.Since(h.dropped); away > c.forget-c.patience() {
		return fmt.Errorf("bad story: the map was dropped for %v, so its state need not be kept", away)
	}
	h.dropped, h.mapSince, h.seen = time.Time{}, time.Now(), crdt.Digest{}
	if err := c.loseStore(h, &chaosAgent{}); err != nil {
		return err
	}
	if h.agent != nil {
		h.agent.began = time.Now()
		clear(h.agent.met)
		for _, other := range c.hosts {
			if other.agent != nil {
				delete(other.agent.met, h.agent)
			}
		}
	}
	return h.reload()
}

func (h *chaosHost) reload() error {
	if h.agent == nil || h.agent.leaving {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	config := h.agent.node.Config()
	config.Maps = h.configured()
	if err := h.agent.node.Reload(ctx, config); err != nil {
		return fmt.Errorf("reload: %s: %w", chaosID(h.index), err)
	}
	return nil
}

// judgePromises compares a kernel map with the promises, once all maps are equal.
func (c *chaosRun) judgePromises() error {
	if !c.returns {
		return nil
	}
	content := c.hosts[0].m.Content()
	outcome := func(key string) (write int, text string) {
		value, present := content[key]
		if !present {
			return -1, "the key ends without an element"
		}
		write = int(binary.BigEndian.Uint64([]byte(value))) - 1
		return write, fmt.Sprintf("the key ends as it was when %s", c.history.writes[write])
	}
	for _, key := range slices.Sorted(maps.Keys(c.history.keys)) {
		got, text := outcome(key)
		if got >= 0 && c.history.writes[got].overruled {
			return fmt.Errorf("loader won: %s, although the state or the cluster knew the key", text)
		}
		p, promised := c.promises[key]
		if !promised {
			continue
		}
		if w := c.history.writes[p.write]; got != p.write && !(w.deleted && got < 0) {
			return fmt.Errorf("%s: %s, and %s", p.rule, w, text)
		}
	}
	return nil
}
