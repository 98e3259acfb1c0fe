package hostmap

import (
	"errors"
	"fmt"
	"hash/maphash"
	"sync"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ErrPrivate means that an entry was not written, because this host has an element with the same
// key that the option "only" excludes from replication.
var ErrPrivate = errors.New("this host has its own element with the same key, which the option only leaves out: the entry waits until that element is deleted")

// Subset is the part of a map that the option "only" shares: the elements that match its condition,
// and those whose key a Holder holds. The other elements are private: Translated reports them as
// absent and never writes them.
//
// A Subset is safe for concurrent use.
//
// HAZARD: the kernel has no conditional write. If a program inserts a private element between the
// lookup and the write of an entry with the same key, the entry replaces the element.
type Subset struct {
	schema.Selection
	keptWith string // the "only" conditions of the maps that link to this one
	seed     maphash.Seed

	mu      sync.Mutex
	holds   map[hold]int
	private [2]int // how many private elements the last two scans have read
}

// hold is the hash of a key whose element is shared even if it does not match the option "only",
// usually because another entry refers to it. It is never zero.
type hold uint64

// newSubset returns nil if c shares all elements.
func newSubset(c option.Parsed, s *schema.Schema, shape mapwatch.Shape) (*Subset, error) {
	switch {
	case !c.IsPartial():
		return nil, nil
	case shape.IsPerCPU() || !option.HasPlainKeys(shape):
		return nil, fmt.Errorf("only is for hash and LRU hash maps, and this one is of type %s: leave it out", shape.Type)
	case len(s.Value.Counters()) > 0 || s.Value.References().Bytes > 0:
		return nil, errors.New("only does not work with fields of the kinds count and local references: leave one out")
	}
	selection, err := s.Select(c.Selected)
	return &Subset{Selection: selection, keptWith: c.KeptWith, seed: maphash.MakeSeed(), holds: make(map[hold]int)}, err
}

// Subset returns the part of the map that the option "only" replicates, or nil if all elements are
// replicated. m may be nil.
func (m *Translated) Subset() *Subset {
	if m == nil {
		return nil
	}
	return m.subset
}

// String describes the Subset. Members can exchange the map only if their descriptions are equal.
func (s *Subset) String() string {
	if s.keptWith == "" {
		return s.Selection.String()
	}
	return fmt.Sprintf("%s (keepers: %s)", s.Selection, s.keptWith)
}

func (s *Subset) holdOf(key []byte) hold { return hold(maphash.Bytes(s.seed, key) | 1) }

// hold marks a key, given in shared form, as replicated regardless of the option "only", until
// release is called. Marks are counted, and first reports whether this is the key's only mark.
func (s *Subset) hold(key []byte) (h hold, first bool) {
	h = s.holdOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds[h]++
	return h, s.holds[h] == 1
}

// release undoes one call of hold.
func (s *Subset) release(h hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds[h]--
	if s.holds[h] == 0 {
		delete(s.holds, h)
	}
}

// Private returns how many elements the option "only" excludes from replication: the larger count
// of the last two scans. s may be nil.
func (s *Subset) Private() int {
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(s.private[0], s.private[1])
}

// scanned notes how many private elements a whole scan has read.
func (s *Subset) scanned(private int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.private = [2]int{private, s.private[0]}
}

// Without reduces c by the elements that s excludes from replication, because they occupy capacity
// that entries cannot use. It is for maps that never evict. s may be nil.
func (c Capacity) Without(s *Subset) Capacity {
	if private := s.Private(); private > 0 {
		c.Writable = max(c.Writable-private, 0)
		c.Reason = fmt.Sprintf("%d of its %d elements are this host's own, which the option only leaves out; make the map larger", private, c.Elements)
	}
	return c
}

// isPrivate reports whether a kernel element is excluded from replication: it does not match the
// option "only", and no entry keeps its key shared.
func (m *Translated) isPrivate(key, value []byte, h *schema.Host) bool {
	return m.subset != nil && !m.subset.Holds(key, value) && !m.isHeld(key, h)
}

// isHeld reports whether a key, given in host form, is replicated regardless of the option "only",
// see Holder.
func (m *Translated) isHeld(key []byte, h *schema.Host) bool {
	if m.schema.Key.Has() {
		key, _ = m.schema.Key.Shared(nil, key, h)
	}
	s := m.subset
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.holds) > 0 && s.holds[s.holdOf(key)] > 0
}

// IsTaken reports whether the kernel map has an element with this key that the option "only" excludes
// from replication. No entry may overwrite such an element. The key is in shared form. m may be nil.
func (m *Translated) IsTaken(key []byte) bool {
	if m.Subset() == nil {
		return false
	}
	own, err := m.HostKey(key)
	if err != nil {
		return false
	}
	value, err := m.Map.Lookup(own)
	return err == nil && m.isPrivate(own, value, m.Host())
}

// hide turns a change record into a delete if the option "only" excludes the new value, because
// that value may have replaced a replicated one. It returns true if the option excludes every
// element with this key, so that the record can be ignored.
func (m *Translated) hide(c *mapwatch.Change) (stays bool) {
	if m.subset == nil || m.isHeld(c.Key, m.Host()) {
		return false
	}
	if c.Kind == mapwatch.Updated && !m.subset.Holds(c.Key, c.Value) {
		c.Kind = mapwatch.Deleted
		c.Value = nil
	}
	return !m.subset.InKey(c.Key)
}
