//go:build linux

package capture

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// No record can be longer than scratchLimitBytes, the largest value of a
// per-CPU array (PCPU_MIN_UNIT_SIZE, kernel/bpf/arraymap.c).
const scratchLimitBytes = 32 << 10

// capture is one set of capture programs in the kernel, with its ring. It is
// not safe for concurrent use, except for methods that say so.
type capture struct {
	mode       bpfmap.Mode // ModeFexit or ModeFentry
	collection *ebpf.Collection
	links      map[string]link.Link // by program
	ring       *ring
	ledger     *ledger // nil unless the capture can be pinned
	writer     *Writer // see writer.add; nil before
	// firstMisses is the result of readMisses before the first map was watched.
	firstMisses hookMisses
	watching    map[uint32]uint32 // slots of the watched maps, by ID
	probes      map[string]probe  // of hears, by map type
	coverage
}

// capturePlan describes a capture on this kernel before it is loaded.
type capturePlan struct {
	mode      bpfmap.Mode
	spec      *ebpf.CollectionSpec // with the programs for all map types
	cache     *btf.Cache
	kernel    *btf.Spec
	variables ksyms
	guarded   bool           // the kernel has a recursion guard, so there are catchers
	shapes    []bpfmap.Shape // by slot; the self-test's is the last one
	ringBytes int
	coverage
}

// planCapture plans a capture in one mode. shapes are those of all maps that
// will be watched, by slot. A pinnable capture has a ledger. Errors:
// ErrPermission, ErrUnsupported.
func (h *Host) planCapture(mode bpfmap.Mode, shapes []bpfmap.Shape, ringBytes int, pinnable bool) (*capturePlan, error) {
	err := sys.PrepareHooks()
	if err != nil {
		return nil, fmt.Errorf("hook the kernel's map functions: %w", err)
	}
	p := &capturePlan{
		mode: mode, cache: cmp.Or(h.KernelBTF, btf.NewCache()), ringBytes: ringBytes,
		shapes:   append(slices.Clip(shapes), selfTestShape()),
		coverage: newCoverage(typesOf(shapes)),
	}
	if p.kernel, err = kernelTypes(p.cache); err != nil {
		return nil, err
	}
	p.findFunctions(p.kernel)
	if err := p.err(); err != nil {
		return nil, err
	}
	if p.variables, err = findKsyms(p.kernel, sys.KallsymsPath, kallsymsCopy); err != nil {
		return nil, err
	}
	p.guarded = hasRecursionGuard(p.kernel)
	if p.spec, err = loadCapture(); err != nil {
		return nil, fmt.Errorf("read the capture object: %w", err)
	}
	if pinnable {
		p.spec.Maps[ledgerMap] = ledgerSpec(len(p.shapes))
	}
	return p, nil
}

// watched returns the shapes without that of the self-test.
func (p *capturePlan) watched() []bpfmap.Shape { return p.shapes[:len(p.shapes)-1] }

// typesOf returns the types of the maps, without duplicates. Without maps it
// returns one type, whose hooks show what this host allows.
func typesOf(shapes []bpfmap.Shape) []string {
	var types []string
	for _, s := range shapes {
		if !slices.Contains(types, s.Type) {
			types = append(types, s.Type)
		}
	}
	if len(types) == 0 {
		types = []string{bpfmap.TypeHash}
	}
	return types
}

// open loads and attaches the programs. They watch no map yet. If the kernel
// refuses the programs of one map type, the others are still tried. Errors:
// ErrPermission, ErrUnsupported.
func (p *capturePlan) open() (*capture, error) {
	c, err := p.load()
	if err != nil && len(p.types) > 1 && !errors.Is(err, bpfmap.ErrPermission) {
		for _, mapType := range slices.Clone(p.types) {
			only := p.only(mapType)
			c, err := only.load()
			if err == nil {
				err = c.Close()
			}
			if err != nil {
				p.refuse(mapType, err)
			}
		}
		if err = p.err(); err == nil {
			c, err = p.load()
		}
	}
	if err != nil {
		return nil, err
	}
	if err := c.attach(); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// only returns the plan for a single map type.
func (p *capturePlan) only(mapType string) *capturePlan {
	only := *p
	only.coverage = p.coverage.clone()
	only.types = []string{mapType}
	return &only
}

func (p *capturePlan) load() (*capture, error) {
	spec := p.spec.Copy()
	if err := p.selectPrograms(spec, p.kernel, p.mode, p.guarded); err != nil {
		return nil, err
	}
	if !p.guarded {
		if err := sys.SetVariable(spec, captureVarNests, uint32(1)); err != nil {
			return nil, err
		}
	}
	c := &capture{mode: p.mode, probes: make(map[string]probe), coverage: p.coverage.clone()}
	if err := c.load(spec, p.variables, ebpf.CollectionOptions{Cache: p.cache}, p.shapes, p.ringBytes); err != nil {
		return nil, err
	}
	return c, nil
}

// load loads the programs of spec into the kernel and opens their ring.
func (c *capture) load(spec *ebpf.CollectionSpec, variables ksyms, options ebpf.CollectionOptions, shapes []bpfmap.Shape, ringBytes int) (err error) {
	c.watching = make(map[uint32]uint32)
	for _, program := range spec.Programs {
		variables.resolve(program.Instructions)
	}
	err = errors.Join(
		sys.SetVariable(spec, captureVarPreemptSource, variables.preemptSource),
		sys.SetVariable(spec, captureVarPerCpuOffsetAddress, variables.addresses[ksymPerCPUOffset]),
		sys.SetVariable(spec, captureVarProgActiveAddress, variables.addresses[ksymProgActive]),
		sys.SetVariable(spec, captureVarPreemptCountAddress, variables.addresses[ksymPreemptCount]),
	)
	if err != nil {
		return err
	}
	if err := sizeCapture(spec, shapes, ringBytes); err != nil {
		return err
	}
	c.collection, err = ebpf.NewCollectionWithOptions(spec, options)
	if err != nil {
		return explainRefusal("load the capture programs", err)
	}
	if err := c.openMaps(); err != nil {
		return errors.Join(err, c.Close())
	}
	return nil
}

// openMaps opens the maps of the collection that user space reads or writes.
func (c *capture) openMaps() (err error) {
	if c.ring, err = openRing(c.collection.Maps[captureMapRing]); err != nil {
		return explainRefusal("open the capture ring", err)
	}
	if m := c.collection.Maps[ledgerMap]; m != nil {
		if c.ledger, err = openLedger(m); err != nil {
			return err
		}
	}
	return nil
}

// captureLimits are the most bytes that a record can carry.
type captureLimits struct {
	key, value, scratch int
}

// limitsFor returns the limits for maps of these shapes. A longer value is
// captured as Touched, and a record with a longer key counts as dropped. No
// record may take more than half of the ring.
func limitsFor(shapes []bpfmap.Shape, ringBytes int) captureLimits {
	budget := min(scratchLimitBytes, ringBytes/2) - recordHeadBytes - commBytes
	var limits captureLimits
	for _, shape := range shapes {
		if shape.KeyBytes <= budget/2 {
			limits.key = max(limits.key, shape.KeyBytes)
		}
	}
	for _, shape := range shapes {
		if shape.ValueBytes <= budget-limits.key {
			limits.value = max(limits.value, shape.ValueBytes)
		}
	}
	limits.scratch = (recordHeadBytes + limits.key + limits.value + commBytes + 7) &^ 7
	return limits
}

// wholeShape returns the shape whose updates the programs record fastest (submit_whole in
// bpf/capture_record.h): the largest one within the limits. The last shape is the self-test's, which
// is chosen only if no other fits.
func wholeShape(shapes []bpfmap.Shape, limits captureLimits) bpfmap.Shape {
	fit := slices.DeleteFunc(slices.Clone(shapes[:len(shapes)-1]), func(s bpfmap.Shape) bool {
		return s.KeyBytes > limits.key || s.ValueBytes > limits.value
	})
	if len(fit) == 0 {
		return shapes[len(shapes)-1]
	}
	return slices.MaxFunc(fit, func(a, b bpfmap.Shape) int { return a.KeyBytes + a.ValueBytes - b.KeyBytes - b.ValueBytes })
}

func sizeCapture(spec *ebpf.CollectionSpec, shapes []bpfmap.Shape, ringBytes int) error {
	limits := limitsFor(shapes, ringBytes)
	whole := wholeShape(shapes, limits)
	spec.Maps[captureMapRing].MaxEntries = uint32(ringBytes)
	spec.Maps[captureMapWatched].MaxEntries = uint32(len(shapes)) + 1 // one more for Replace
	spec.Maps[captureMapCounters].MaxEntries = uint32(len(shapes))
	spec.Maps[captureMapScratch].ValueSize = uint32(limits.scratch)
	return errors.Join(
		sys.SetVariable(spec, captureVarKeyLimit, uint64(limits.key)),
		sys.SetVariable(spec, captureVarValueLimit, uint64(limits.value)),
		sys.SetVariable(spec, captureVarWholeKeyBytes, uint64(whole.KeyBytes)),
		sys.SetVariable(spec, captureVarWholeValueBytes, uint64(whole.ValueBytes)),
		sys.SetVariable(spec, captureVarWakeBytes, uint64(ringBytes/2)),
	)
}

// watch makes the programs capture the map with this ID as slot.
func (c *capture) watch(mapID, slot uint32) error {
	if err := c.collection.Maps[captureMapWatched].Put(mapID, slot); err != nil {
		return fmt.Errorf("watch map %d: %w", mapID, err)
	}
	c.watching[mapID] = slot
	return c.setPlaces()
}

// unwatch makes the programs ignore the map.
func (c *capture) unwatch(mapID uint32) error {
	if err := c.collection.Maps[captureMapWatched].Delete(mapID); err != nil {
		return fmt.Errorf("unwatch map %d: %w", mapID, err)
	}
	delete(c.watching, mapID)
	return c.setPlaces()
}

// placeCount is PLACES in bpf/capture.bpf.c.
const placeCount = 4096

// setPlaces tells the programs which maps are watched. If two share a place, the
// programs look one of them up in the map of watched maps.
func (c *capture) setPlaces() error {
	var places [placeCount]uint64
	for id, slot := range c.watching {
		places[id%placeCount] = uint64(id)<<32 | uint64(slot)
	}
	if err := c.collection.Variables[captureVarPlaces].Set(places); err != nil {
		return fmt.Errorf("set the places of watched maps: %w", err)
	}
	return nil
}

// setReaderIdle chooses when the programs wake the reader: by the kernel's own
// rule if it is idle, otherwise only when the ring fills.
func (c *capture) setReaderIdle(idle bool) error {
	var value uint32
	if idle {
		value = 1
	}
	return c.collection.Variables[captureVarReaderIdle].Set(value)
}

// setNameWriters chooses whether records say who wrote.
func (c *capture) setNameWriters(on bool) error {
	var value uint32
	if on {
		value = 1
	}
	return c.collection.Variables[captureVarNameWriters].Set(value)
}

// After detachWait, Close no longer waits for the kernel to detach programs.
// This does not apply to fileLinks.
//
// For each link to a function, the kernel waits until every preempted task has
// run (synchronize_rcu_tasks in ftrace_shutdown, kernel/trace/ftrace.c). With 8
// busy processes on two emulated CPUs, all links together took over two
// minutes.
const detachWait = time.Second

// Close lets the kernel detach and unload everything that is not pinned. The
// programs may run a little longer, but their records are no longer read.
func (c *capture) Close() error {
	if c.writer != nil {
		c.writer.remove(c)
	}
	errs := []error{detach(c.links)}
	c.links = nil
	if c.ring != nil {
		if err := c.ring.close(); err != nil {
			errs = append(errs, fmt.Errorf("close capture ring: %w", err))
		}
		c.ring = nil
	}
	for _, p := range c.probes {
		p.m.Close()
	}
	c.collection.Close()
	return errors.Join(errs...)
}

func detach(links map[string]link.Link) error {
	detached := make(chan error, 1)
	go func() {
		var errs []error
		for _, l := range links {
			if err := l.Close(); err != nil {
				errs = append(errs, fmt.Errorf("detach capture program: %w", err))
			}
		}
		detached <- errors.Join(errs...)
	}()
	select {
	case err := <-detached:
		return err
	case <-time.After(detachWait):
		return nil
	}
}

// slotCounts is struct counts in bpf/capture.bpf.c.
type slotCounts struct {
	Captured, Own, Failed, Dropped, Caught uint64
}

// readCounts returns the counters of one slot, summed over all CPUs.
func (c *capture) readCounts(slot uint32) (slotCounts, error) {
	var cpus []slotCounts
	if err := c.collection.Maps[captureMapCounters].Lookup(slot, &cpus); err != nil {
		return slotCounts{}, fmt.Errorf("read capture counters: %w", err)
	}
	var sum slotCounts
	for _, cpu := range cpus {
		sum.Captured += cpu.Captured
		sum.Own += cpu.Own
		sum.Failed += cpu.Failed
		sum.Dropped += cpu.Dropped
		sum.Caught += cpu.Caught
	}
	return sum, nil
}

// hookBusy is struct busy in bpf/capture.bpf.c.
type hookBusy struct {
	First, Second uint32
	Overruns      uint64
}

// hookMisses counts, by hook, calls that neither program of a hook saw.
type hookMisses [hookCount]uint64

// of returns the misses for one map type since an earlier reading.
func (m hookMisses) of(mapType string, since hookMisses) uint64 {
	var sum uint64
	for _, h := range hooksOf(mapType) {
		// A catcher counts a call a moment before the kernel counts it as
		// skipped. So a reading in between can be lower than the one before.
		if m[h.number] > since[h.number] {
			sum += m[h.number] - since[h.number]
		}
	}
	return sum
}

// missTries limits the readings of a hook by readMisses, and the tries of a proof,
// if a catcher runs during each.
const missTries = 4

// readMisses returns for some hooks how often the kernel skipped a first program
// because it was already running on that CPU, minus the calls that the catcher
// recorded instead. The numbers are for all maps of the host, because only the skipped
// program could have told which map it was. Safe for concurrent use.
func (c *capture) readMisses(of []hook) (hookMisses, error) {
	var missed hookMisses
	for _, h := range of {
		program := c.collection.Programs[h.program(c.mode)]
		if program == nil {
			continue
		}
		var skipped uint64
		var caught hookMisses
		for range missTries {
			before, err := c.readCaught()
			if err != nil {
				return hookMisses{}, err
			}
			stats, err := program.Stats()
			if err != nil {
				return hookMisses{}, fmt.Errorf("read recursion misses: %w", err)
			}
			skipped = stats.RecursionMisses
			// Read the catchers' number again after the misses: a catcher
			// counts its call first, so no miss is without its catcher.
			if caught, err = c.readCaught(); err != nil {
				return hookMisses{}, err
			}
			if caught[h.number] == before[h.number] {
				break
			}
		}
		if seen := caught[h.number]; skipped > seen {
			missed[h.number] = skipped - seen
		}
		var cpus []hookBusy
		if err := c.collection.Maps[captureMapBusy].Lookup(uint32(h.number), &cpus); err != nil {
			return hookMisses{}, fmt.Errorf("read overruns: %w", err)
		}
		for _, cpu := range cpus {
			missed[h.number] += cpu.Overruns
		}
	}
	return missed, nil
}

// readCaught returns, by hook, how many calls the catcher has recorded in place of the first program.
func (c *capture) readCaught() (caught hookMisses, err error) {
	if err := c.collection.Variables[captureVarCaughtRuns].Get(&caught); err != nil {
		return hookMisses{}, fmt.Errorf("read what catchers did: %w", err)
	}
	return caught, nil
}

// readSkips returns how often the kernel skipped any program of the capture.
func (c *capture) readSkips() (uint64, error) {
	var sum uint64
	for _, program := range c.collection.Programs {
		stats, err := program.Stats()
		if err != nil {
			return 0, fmt.Errorf("read recursion misses: %w", err)
		}
		sum += stats.RecursionMisses
	}
	return sum, nil
}
