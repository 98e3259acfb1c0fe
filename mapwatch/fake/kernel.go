package fake

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Kernel implements mapwatch.Kernel in memory. It is safe for concurrent use.
type Kernel struct {
	clock func() int64
	boot  string
	cpus  int // that have a value in per-CPU maps

	mu       sync.Mutex
	last     int64             // time of the last event
	maps     map[string]*Map   // by target path
	others   map[string]string // pinned objects that are no maps, by path
	outer    map[string][]*Map // what is in pinned outer maps, by path
	outerIDs map[string]uint32 // by path
	lastID   uint32
	captures []*capture
	stalled  []*stalledWrite   // oldest first
	stalls   uint32            // how many there were
	handles  []*handle         // open ones
	limit    limit             // for all maps
	silent   string            // why no hooks are called; empty: they are
	limits   map[string]limit  // by map type
	unloaded map[string]bool   // paths of maps that no program uses
	devices  map[string][]*Map // devices has the maps of the programs on each network interface.
	reloads  uint32            // reloads counts the calls of SetUses, because other code is a program with another ID.
	uses     []code.Use        // what programs do
	isClosed bool
}

var _ mapwatch.Kernel = (*Kernel)(nil)

// NewKernel returns a kernel without maps that offers ModeFexit. clock replaces
// CLOCK_BOOTTIME, in nanoseconds. If it is nil, the clock starts now.
func NewKernel(clock func() int64) *Kernel {
	if clock == nil {
		boot := time.Now()
		clock = func() int64 { return int64(time.Since(boot)) }
	}
	return &Kernel{
		clock:  clock,
		cpus:   2,
		boot:   fmt.Sprintf("%016x", rand.Uint64()),
		maps:   make(map[string]*Map),
		others: make(map[string]string),
		outer:  make(map[string][]*Map),

		outerIDs: make(map[string]uint32),
		limits:   make(map[string]limit),

		unloaded: make(map[string]bool),
		devices:  make(map[string][]*Map),
	}
}

// CPUs reports every CPU as online and reachable.
func (k *Kernel) CPUs() mapwatch.CPUs {
	k.mu.Lock()
	defer k.mu.Unlock()
	return mapwatch.CPUs{Possible: k.cpus, Online: k.cpus, Reachable: k.cpus}
}

// SetCPUs sets how many CPUs have a value in the per-CPU maps that AddMap makes from now on.
// There are 2 at first.
func (k *Kernel) SetCPUs(n int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cpus = n
}

// Boot implements mapwatch.Kernel. It never changes.
func (k *Kernel) Boot() string { return k.boot }

// AddMap makes an empty map at the path shape.Target. An older map at that path
// loses it, but lives on while it is open.
//
// Zero fields get defaults: Name is the last element of the path, Type "hash",
// KeyBytes and ValueBytes 8, MaxEntries 65536. Keys of an array always have 4
// bytes, and keys of a trie at least 5. The ID is always new.
func (k *Kernel) AddMap(shape mapwatch.Shape) *Map {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lastID++
	shape.ID = k.lastID
	shape.Name = cmp.Or(shape.Name, path.Base(shape.Target))
	shape.Name = shape.Name[:min(len(shape.Name), mapwatch.NameBytes)]
	shape.Type = cmp.Or(shape.Type, mapwatch.TypeHash)
	shape.KeyBytes = cmp.Or(shape.KeyBytes, 8)
	switch shape.Type {
	case mapwatch.TypeArray, mapwatch.TypePerCPUArray:
		shape.KeyBytes = 4
	case mapwatch.TypeLPMTrie:
		shape.KeyBytes = max(shape.KeyBytes, prefixBytes+1)
	}
	shape.ValueBytes = cmp.Or(shape.ValueBytes, 8)
	shape.MaxEntries = cmp.Or(shape.MaxEntries, 65536)
	if shape.CPUs = 0; shape.IsPerCPU() {
		shape.CPUs = k.cpus
	}
	m := &Map{k: k, shape: shape, pinned: max(k.clock(), 1), values: make(map[string][]byte)}
	k.maps[shape.Target] = m
	delete(k.others, shape.Target)
	return m
}

// AddOther pins an object at path that is no map. what is "program", "link" or
// the like.
func (k *Kernel) AddOther(path, what string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.maps, path)
	k.others[path] = what
}

// SetInner makes an outer map at path, if there is none, and puts these maps in it,
// and no others.
func (k *Kernel) SetInner(path string, maps ...*Map) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.maps, path)
	if k.outer[path] = maps; k.outerIDs[path] == 0 {
		k.lastID++
		k.outerIDs[path] = k.lastID
	}
}

// Unpin removes what is at path. Maps live on while they are open.
func (k *Kernel) Unpin(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.maps, path)
	delete(k.others, path)
	delete(k.outer, path)
	delete(k.outerIDs, path)
}

// Now implements mapwatch.Kernel. It never returns the same time twice.
func (k *Kernel) Now() int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.nowLocked()
}

func (k *Kernel) nowLocked() int64 {
	k.last = max(k.clock(), k.last+1)
	return k.last
}

// Open implements mapwatch.Kernel.
func (k *Kernel) Open(target string) (mapwatch.Map, error) {
	parsed, err := mapwatch.ParseTarget(target)
	if err != nil {
		return nil, fmt.Errorf("open map: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isClosed {
		return nil, errors.New("open map: the kernel is closed")
	}
	if parsed.Inner {
		return nil, fmt.Errorf("open map %s: %w: it stands for several", target, mapwatch.ErrNotMap)
	}
	return k.openLocked(parsed, target, nil)
}

// Match implements mapwatch.Kernel.
func (k *Kernel) Match(pattern string) ([]string, error) {
	target, err := mapwatch.ParseTarget(pattern)
	if err != nil {
		return nil, fmt.Errorf("find maps: %w", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	var pins []string
	for _, pin := range slices.AppendSeq(slices.Collect(maps.Keys(k.maps)), maps.Keys(k.others)) {
		if matches, _ := path.Match(target.Path, pin); matches { // ParseTarget has checked it
			pins = append(pins, pin)
		}
	}
	slices.Sort(pins)
	return pins, nil
}

// Inner implements mapwatch.Kernel.
func (k *Kernel) Inner(text string) ([]string, error) {
	target, err := mapwatch.ParseTarget(text)
	if err != nil {
		return nil, fmt.Errorf("find inner maps: %w", err)
	}
	outer, ok := target.Outer()
	if !ok {
		return nil, fmt.Errorf("find inner maps: %w %q", mapwatch.ErrTarget, text)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for pin, id := range k.outerIDs {
		if id == outer.ID || (outer.Device == "" && outer.Name == path.Base(pin)) {
			outer = mapwatch.Target{Path: pin}
		}
	}
	maps, ok := k.outer[outer.Path]
	if !ok {
		if _, err = k.findLocked(outer); err == nil {
			err = mapwatch.TypeError{Why: "it is no outer map"}
		}
		return nil, fmt.Errorf("find inner maps %s: %w", text, err)
	}
	var ids []uint32
	for _, m := range maps {
		ids = append(ids, m.shape.ID)
	}
	slices.Sort(ids)
	var targets []string
	for _, id := range slices.Compact(ids) {
		targets = append(targets, mapwatch.Target{ID: id}.String())
	}
	return targets, nil
}

// Reopen implements mapwatch.Kernel.
func (k *Kernel) Reopen(m mapwatch.Map) (mapwatch.Map, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	old, ok := m.(*handle)
	switch {
	case !ok || old.k != k:
		return nil, fmt.Errorf("open map %s again: it was not opened by this kernel", m.Shape().Target)
	case k.isClosed:
		return nil, errors.New("open map: the kernel is closed")
	}
	return k.openLocked(old.target, old.shape.Target, old.m)
}

// openLocked opens the map that target leads to. It must not be old.
func (k *Kernel) openLocked(target mapwatch.Target, text string, old *Map) (mapwatch.Map, error) {
	m, err := k.findLocked(target)
	if err != nil {
		return nil, fmt.Errorf("open map %s: %w", text, err)
	}
	if m == old {
		return nil, fmt.Errorf("open map %s again: %w: it still leads to map %d", text, mapwatch.ErrNotFound, old.shape.ID)
	}
	switch m.shape.Type {
	case mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeArray, mapwatch.TypeLPMTrie, mapwatch.TypeRHash,
		mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash, mapwatch.TypePerCPUArray:
	default:
		return nil, fmt.Errorf("open map %s: %w", text, mapwatch.TypeError{Why: m.shape.Type})
	}
	shape := m.shape
	shape.Target = text
	h := &handle{k: k, m: m, target: target, shape: shape, layouts: m.layouts}
	k.handles = append(k.handles, h)
	return h, nil
}

// findLocked returns the map that target leads to.
func (k *Kernel) findLocked(target mapwatch.Target) (*Map, error) {
	if target.Path != "" {
		if what, ok := k.others[target.Path]; ok {
			return nil, fmt.Errorf("%w: a %s is pinned there", mapwatch.ErrNotMap, what)
		}
		if m, ok := k.maps[target.Path]; ok {
			return m, nil
		}
		return nil, fmt.Errorf("%w: nothing is pinned there", mapwatch.ErrNotFound)
	}
	candidates := k.aliveLocked()
	if target.Device != "" {
		candidates = k.devices[target.Device]
	}
	var found *Map
	var ids []uint32
	for _, m := range candidates {
		if m.shape.ID == target.ID || (target.ID == 0 && m.shape.Name == target.Name) {
			found = m
			ids = append(ids, m.shape.ID)
		}
	}
	switch {
	case len(ids) == 0:
		return nil, fmt.Errorf("%w: there is no such map", mapwatch.ErrNotFound)
	case len(ids) > 1:
		return nil, mapwatch.Ambiguous(target.Name, ids)
	}
	return found, nil
}

// aliveLocked returns all maps that are pinned, attached or open, by ID.
func (k *Kernel) aliveLocked() []*Map {
	maps := slices.AppendSeq(slices.Concat(slices.Collect(maps.Values(k.outer))...), maps.Values(k.maps))
	for _, attached := range k.devices {
		maps = append(maps, attached...)
	}
	for _, h := range k.handles {
		maps = append(maps, h.m)
	}
	slices.SortFunc(maps, func(a, b *Map) int { return cmp.Compare(a.shape.ID, b.shape.ID) })
	return slices.Compact(maps)
}

// Close implements mapwatch.Kernel. It closes all watches.
func (k *Kernel) Close() error {
	k.mu.Lock()
	k.isClosed = true
	k.mu.Unlock()
	for _, w := range k.watches() {
		w.Close()
	}
	return nil
}

// Kill does what kill -9 does to a process that uses k. It closes every open
// map, so nothing more is applied, and ends every watch, which loses what it
// has read. Captures with Options.Pins keep what was not released, and continue
// until their ring is full. k itself survives: later calls of Open and Watch belong to the
// next process.
func (k *Kernel) Kill() {
	k.mu.Lock()
	for _, h := range k.handles {
		h.closed = true
	}
	k.handles = nil
	k.mu.Unlock()
	for _, w := range k.watches() {
		w.kill()
	}
}

func (k *Kernel) watches() []*watch {
	k.mu.Lock()
	defer k.mu.Unlock()
	var watches []*watch
	for _, c := range k.captures {
		if c.watch != nil {
			watches = append(watches, c.watch)
		}
	}
	return watches
}
