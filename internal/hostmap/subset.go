package hostmap

import (
	"errors"
	"fmt"
	"hash/maphash"
	"sync"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ErrPrivate is the error of a write whose key belongs to a private element.
var ErrPrivate = errors.New("this host has its own element with the same key, which the option only leaves out: the entry waits until that element is deleted")

// Subset is the elements of a map that the option only shares: those that match, and those whose key a Holder holds.
// The other elements are private. To readers of the Translated they are absent, and it never writes them.
//
// A Subset is safe for concurrent use.
//
// HAZARD: the kernel has no conditional write. If a program inserts a private element between the lookup and the
// write of an entry with the same key, the entry replaces the element.
type Subset struct {
	schema.Selection
	keptWith string // see option.Parsed
	seed     maphash.Seed

	mu      sync.Mutex
	holds   map[hold]int
	private [2]int // how many private elements the last two scans have read
}

// hold stands for a key whose element is shared even if it does not match. It is a hash, and never zero.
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
	selection, err := schema.Select(s, c.Selected)
	return &Subset{Selection: selection, keptWith: c.KeptWith, seed: maphash.MakeSeed(), holds: make(map[hold]int)}, err
}

// Subset returns nil if all elements are shared. m may be nil.
func (m *Translated) Subset() *Subset {
	if m == nil {
		return nil
	}
	return m.subset
}

// String is equal on members that can exchange the map.
func (s *Subset) String() string {
	if s.keptWith == "" {
		return s.Selection.String()
	}
	return fmt.Sprintf("%s (keepers: %s)", s.Selection, s.keptWith)
}

func (s *Subset) holdOf(key []byte) hold { return hold(maphash.Bytes(s.seed, key) | 1) }

// hold shares the element of a key, in shared form, until release. first means that the key had no other hold.
func (s *Subset) hold(key []byte) (h hold, first bool) {
	h = s.holdOf(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holds[h]++
	return h, s.holds[h] == 1
}

// release ends one hold.
func (s *Subset) release(h hold) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holds[h]--; s.holds[h] == 0 {
		delete(s.holds, h)
	}
}

// Private returns how many private elements the kernel map had lately, at most. s may be nil.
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

// Without returns the capacity that the private elements leave in a map that evicts nothing. s may be nil.
func (c Capacity) Without(s *Subset) Capacity {
	if private := s.Private(); private > 0 {
		c.Writable = max(c.Writable-private, 0)
		c.Reason = fmt.Sprintf("%d of its %d elements are this host's own, which the option only leaves out; make the map larger", private, c.Elements)
	}
	return c
}

// isPrivate reports whether an element in host form is private.
func (m *Translated) isPrivate(key, value []byte, h *schema.Host) bool {
	return m.subset != nil && !m.subset.Holds(key, value) && !m.isHeld(key, h)
}

// isHeld reports whether a key in host form has a hold.
func (m *Translated) isHeld(key []byte, h *schema.Host) bool {
	if m.schema.Key.Has() {
		key, _ = m.schema.Key.Shared(nil, key, h)
	}
	s := m.subset
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.holds) > 0 && s.holds[s.holdOf(key)] > 0
}

// IsTaken reports whether a private element has a key, which is in shared form. m may be nil.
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

// hide turns the record of a private element into that of a delete, because the element may have replaced a shared
// one. It returns true if no shared element can have the key.
func (m *Translated) hide(c *mapwatch.Change) (stays bool) {
	if m.subset == nil || m.isHeld(c.Key, m.Host()) {
		return false
	}
	if c.Kind == mapwatch.Updated && !m.subset.Holds(c.Key, c.Value) {
		c.Kind, c.Value = mapwatch.Deleted, nil
	}
	return !m.subset.InKey(c.Key)
}
