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
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// No record can be longer than scratchLimitBytes, the largest value of a
// per-CPU array (PCPU_MIN_UNIT_SIZE, kernel/bpf/arraymap.c).
const scratchLimitBytes = 32 << 10

// capture is one set of capture programs in the kernel, with its ring. It is
// not safe for concurrent use, except for methods that say so.
type capture struct {
	mode       bpfmap.Mode // mode is ModeFexit or ModeFentry.
	collection *ebpf.Collection
	links      map[string]link.Link // links holds the attachments by program name.
	ring       *ring
	ledger     *ledger // ledger is nil unless the capture can be pinned.
	writer     *Writer // writer is nil until Writer.add registers this capture.
	// firstMisses counts the misses from before any map was watched. Counts.Missed excludes them.
	firstMisses hookMisses
	watching    map[uint32]uint32 // watching holds the slot of each watched map, by map ID.
	probes      map[string]probe  // probes caches the private maps of hooksFire, by map type.
	coverage
}

// capturePlan describes a capture on this kernel before it is loaded.
type capturePlan struct {
	mode      bpfmap.Mode
	spec      *ebpf.CollectionSpec // spec contains the programs for all map types, which other plans share.
	cache     *btf.Cache
	kernel    *btf.Spec
	variables ksyms
	guarded   bool           // guarded is set if the kernel has a recursion guard, which makes catchers necessary.
	shapes    []bpfmap.Shape // shapes is indexed by slot; the last slot belongs to the self-test.
	ringBytes int
	coverage
}

// planCapture inspects the kernel, and plans a capture in one mode for the maps of shapes. A pinnable
// capture gets a ledger. Errors: ErrPermission, ErrUnsupported.
func (h *Host) planCapture(mode bpfmap.Mode, shapes []bpfmap.Shape, ringBytes int, pinnable bool) (*capturePlan, error) {
	err := sys.PrepareHooks()
	if err != nil {
		return nil, fmt.Errorf("hook the kernel's map functions: %w", err)
	}
	p := &capturePlan{
		mode: mode, cache: cmp.Or(h.KernelBTF, sys.BTFCache()), ringBytes: ringBytes,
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
	if p.spec, err = sys.ReadObject(_CaptureBytes); err != nil {
		return nil, fmt.Errorf("read the capture object: %w", err)
	}
	if pinnable {
		p.spec.Maps[ledgerMap] = ledgerSpec(len(p.shapes))
	}
	return p, nil
}

// watched returns the shapes of the caller's maps, without the self-test's slot.
func (p *capturePlan) watched() []bpfmap.Shape { return p.shapes[:len(p.shapes)-1] }

// typesOf returns the distinct types of the maps. For no maps it returns TypeHash, so that an empty watch
// still finds out whether this host allows hooks.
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
	spec := sys.CopySettings(p.spec)
	if err := p.selectPrograms(spec, p.kernel, p.mode, p.guarded); err != nil {
		return nil, err
	}
	if !p.guarded {
		if err := sys.SetVariable(spec, captureVarNests, uint32(1)); err != nil {
			return nil, err
		}
	}
	c := &capture{mode: p.mode, probes: make(map[string]probe), coverage: p.coverage.clone()}
	if err := c.load(spec, p.variables, *sys.LoadOptions(p.cache, nil), p.shapes, p.ringBytes); err != nil {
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

// captureLimits holds the maximum sizes in bytes of a record's key, of its value, and of the whole record.
type captureLimits struct {
	key, value, scratch int
}

// limitsFor returns the record size limits for maps of these shapes. If a value exceeds its limit, only the
// key is captured, as Touched. If a key exceeds its limit, the record counts as dropped. No record may take
// more than half of the ring.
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

// wholeShape chooses the one shape that gets the programs' fast path (submit_whole in
// bpf/capture_record.h): the largest shape within the limits. It chooses the self-test's shape only if no
// watched map fits.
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
	spec.Maps[captureMapWatched].MaxEntries = uint32(len(shapes)) + 1 // Replace briefly watches both the old and the new map.
	spec.Maps[captureMapCounters].MaxEntries = uint32(len(shapes))
	spec.Maps[captureMapScratch].ValueSize = uint32(limits.scratch)
	return errors.Join(
		sys.SetVariable(spec, captureVarKeyLimit, uint64(limits.key)),
		sys.SetVariable(spec, captureVarValueLimit, uint64(limits.value)),
		sys.SetVariable(spec, captureVarWholeKeyBytes, uint64(whole.KeyBytes)),
		sys.SetVariable(spec, captureVarWholeValueBytes, uint64(whole.ValueBytes)),
		sys.SetVariable(spec, captureVarFullBytes, uint64(ringBytes-unix.BPF_RINGBUF_HDR_SZ-limits.scratch)),
	)
}

// watch makes the programs record the changes of a map, labelled with slot.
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

// placeCount is the size of the programs' direct-mapped cache of watched map IDs (PLACES in
// bpf/capture.bpf.c).
const placeCount = 4096

// setPlaces rewrites the programs' cache of watched map IDs. If two IDs collide, the programs find one of
// them by a slower hash lookup.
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

// setReaderIdle selects when the programs wake the reader. An idle reader is woken by the first unread
// record, and a polling reader only as wakeBytes allows.
func (c *capture) setReaderIdle(idle bool) error {
	var value uint32
	if idle {
		value = 1
	}
	return c.collection.Variables[captureVarReaderIdle].Set(value)
}

// setNameWriters selects whether records include the source and process name of a write.
func (c *capture) setNameWriters(on bool) error {
	var value uint32
	if on {
		value = 1
	}
	return c.collection.Variables[captureVarNameWriters].Set(value)
}

// detachWait limits how long Close waits for the kernel to detach programs. Closing a fileLink never waits.
//
// For each link, the kernel waits until every preempted task has run (synchronize_rcu_tasks in
// ftrace_shutdown, kernel/trace/ftrace.c). With 8 busy processes on two emulated CPUs, detaching all links
// took over two minutes.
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

// slotCounts holds the counters of one watched map (struct counts in bpf/capture.bpf.c).
type slotCounts struct {
	Captured, Own, Failed, Dropped, Caught uint64
}

// readCounts returns the counters of the watched map with index slot, summed over all CPUs.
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

// hookBusy says which scratch buffers of a hook are in use on one CPU, and counts the calls that found no
// free buffer (struct busy in bpf/capture.bpf.c).
type hookBusy struct {
	First, Second uint32
	Overruns      uint64
}

// hookMisses counts, for each hook, the calls that neither its primary program nor its backup program saw.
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

// missTries limits the attempts to get an exact count of missed calls. The count is inexact while a hook's
// backup program (catcher) runs.
const missTries = 4

// readMisses returns the misses of the given hooks: the calls for which the kernel skipped the primary
// program, minus the calls that the catcher recorded. The counts cover all maps of the host, because the
// kernel does not say which map a skipped call wrote. It is safe for concurrent use.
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
			// A catcher counts a call before the kernel counts the skip. Reading the catcher's count last ensures
			// that no caught call appears as a miss.
			if caught, err = c.readCaught(); err != nil {
				return hookMisses{}, err
			}
			if caught[h.number] == before[h.number] {
				break
			}
		}
		missed[h.number] = uncaught(skipped, caught[h.number])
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

// uncaught returns how many of a hook's skipped calls its catcher has not recorded. The catcher's
// count can wrap below zero: the hooks share their marks of caught calls, so a primary program whose
// catcher was skipped can take back a call of another hook. It then records nothing, which is a miss.
func uncaught(skipped, caught uint64) uint64 {
	return uint64(max(0, int64(skipped-caught)))
}

// readCaught returns, by hook, how many calls the catcher has recorded in place of the primary program.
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
