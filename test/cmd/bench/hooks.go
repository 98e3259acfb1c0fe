//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"runtime"
	"slices"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	hookSamples = 500  // of each way in each state; the least counts
	hookUpdates = 64   // in a sample and in a batch call; so few that other programs rarely disturb them
	hookKeys    = 1024 // written in turn; a power of two
)

// hookState says what is attached while updates are measured.
type hookState struct {
	mode    mapwatch.Mode // empty: nothing is attached
	watched bool          // the written map is watched; otherwise another one of its type is
	array   bool          // the maps are arrays; otherwise hash maps
}

// modeFullRing is mapwatch.ModeFexit with a ring that nobody reads.
const modeFullRing mapwatch.Mode = "fexit, full ring"

// hookStates begins with the states in which nothing is attached.
func hookStates() []hookState {
	return []hookState{
		{}, {array: true},
		{mode: modeNothing}, {mode: modeTwo}, {mode: modeLeast}, {mode: modeLeast, watched: true},
		{mode: mapwatch.ModeFexit}, {mode: mapwatch.ModeFexit, watched: true}, {mode: modeFullRing, watched: true},
		{mode: mapwatch.ModeFentry}, {mode: mapwatch.ModeFentry, watched: true},
		{mode: mapwatch.ModeFexit, array: true}, {mode: mapwatch.ModeFexit, watched: true, array: true},
	}
}

// hookWay is a way to update a map.
type hookWay string

const (
	wayCall    hookWay = "system call"
	wayBatch   hookWay = "batch call, an entry"
	wayProgram hookWay = "helper call" // The instructions of the calling program do not count.
)

func hookWays() []hookWay { return []hookWay{wayCall, wayBatch, wayProgram} }

// hookCosts are the times of one update, in a guest whose clock advances with its instructions.
type hookCosts struct {
	NS            map[string]float64 // nanoseconds, by name of a way and a state
	InstructionNS float64            // nanoseconds of one instruction
	Dropped       uint64             // records that found the ring full
}

// of returns the instructions of one update.
func (c hookCosts) of(way hookWay, s hookState) float64 {
	return c.NS[costName(way, s)] / c.InstructionNS
}

func costName(way hookWay, s hookState) string {
	return fmt.Sprintf("%s, %+v", way, s)
}

// serveHooks measures hookCosts and prints them.
func serveHooks(out io.Writer) error {
	costs, err := measureHooks()
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(costs)
}

func measureHooks() (_ hookCosts, err error) {
	host, err := mapwatch.OpenHost()
	if err != nil {
		return hookCosts{}, err
	}
	defer func() { err = errors.Join(err, host.Close()) }()
	var hashes, arrays [2]hookWriter // Only the first map of each type is ever watched.
	for i := range hashes {
		defer hashes[i].close()
		defer arrays[i].close()
		if err := errors.Join(hashes[i].open(host, ebpf.Hash), arrays[i].open(host, ebpf.Array)); err != nil {
			return hookCosts{}, err
		}
	}
	costs := hookCosts{NS: make(map[string]float64)}
	if costs.InstructionNS, err = timeInstruction(); err != nil {
		return hookCosts{}, err
	}
	attach := func(mode mapwatch.Mode, w *hookWriter) (detach func() error, err error) {
		switch {
		case mode == "":
			return func() error { return nil }, nil
		case isYardstick(mode):
			return attachLeast(mode, w.opened.Shape().ID)
		case mode == modeFullRing:
			return watchWithFullRing(host, w)
		}
		watch, err := host.Watch([]mapwatch.Map{w.opened}, mapwatch.Options{Mode: mode})
		if err != nil {
			return nil, err
		}
		go func() {
			for batch := range watch.Batches() {
				batch.Release()
			}
		}()
		return func() error {
			costs.Dropped += watch.Counts(0).Dropped
			return watch.Close()
		}, nil
	}
	var attached hookState
	detach := func() error { return nil }
	defer func() { err = errors.Join(err, detach()) }()
	for _, s := range hookStates() {
		writers := &hashes
		if s.array {
			writers = &arrays
		}
		if s.mode != attached.mode || s.array != attached.array {
			if err := errors.Join(detach(), awaitDetached()); err != nil {
				return hookCosts{}, err
			}
			detach = func() error { return nil }
			next, err := attach(s.mode, &writers[0])
			if err != nil {
				return hookCosts{}, err
			}
			detach, attached = next, s
		}
		w := &writers[1]
		if s.watched {
			w = &writers[0]
		}
		for _, way := range hookWays() {
			if costs.NS[costName(way, s)], err = w.time(way); err != nil {
				return hookCosts{}, err
			}
		}
	}
	return costs, nil
}

// watchWithFullRing watches a map, and fills the ring. detach fails if the ring has taken a record since.
func watchWithFullRing(host *mapwatch.Host, w *hookWriter) (detach func() error, err error) {
	watch, err := host.Watch([]mapwatch.Map{w.opened}, mapwatch.Options{Mode: mapwatch.ModeFexit, RingBytes: os.Getpagesize(), Queue: 1})
	if err != nil {
		return nil, err
	}
	var captured uint64
	for { // The reader empties the ring until its own queue is full.
		if err := w.batch(); err != nil {
			return nil, errors.Join(err, watch.Close())
		}
		before := captured
		if captured = watch.Counts(0).Captured; captured == before {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return func() (err error) {
		if more := watch.Counts(0).Captured - captured; more > 0 {
			err = fmt.Errorf("the ring was not full: it took %d records", more)
		}
		return errors.Join(err, watch.Close())
	}, nil
}

// timeInstruction returns the nanoseconds of one instruction. They depend on the frequency that the
// guest assumes for its clock. So it times two programs that differ by a known number of additions.
func timeInstruction() (float64, error) {
	const additions = 20_000
	var least [2]time.Duration
	for i, n := range []int{0, additions} {
		program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, License: "GPL", Instructions: slices.Concat(
			asm.Instructions{asm.Mov.Imm(asm.R0, 0)},
			slices.Repeat(asm.Instructions{asm.Add.Imm(asm.R0, 1)}, n),
			asm.Instructions{asm.Return()},
		)})
		if err != nil {
			return 0, fmt.Errorf("load a program that adds: %w", err)
		}
		defer program.Close()
		samples := make([]time.Duration, 20)
		for j := range samples {
			if _, samples[j], err = program.Benchmark(make([]byte, 64), 8, nil); err != nil {
				return 0, fmt.Errorf("run a program that adds: %w", err)
			}
		}
		least[i] = slices.Min(samples)
	}
	return float64(least[1]-least[0]) / additions, nil
}

// awaitDetached returns when the kernel has no program of a trampoline any more.
func awaitDetached() error {
	for id := ebpf.ProgramID(0); ; {
		next, err := ebpf.ProgramGetNextID(id)
		if errors.Is(err, os.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		program, err := ebpf.NewProgramFromID(next)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if id = next; program.Type() == ebpf.Tracing {
			id = 0
			time.Sleep(10 * time.Millisecond)
		}
		_ = program.Close()
	}
}

// hookWriter updates a map as fast as each way allows.
type hookWriter struct {
	m       *ebpf.Map
	opened  mapwatch.Map
	program *ebpf.Program
	caller  *ebpf.Program // caller is program without the helper call.
	keys    []byte
	values  []value
}

// open creates a hash map or an array, and the programs. The caller closes w, also after an error.
func (w *hookWriter) open(host *mapwatch.Host, kind ebpf.MapType) (err error) {
	spec := &ebpf.MapSpec{Type: kind, KeySize: keyBytes, ValueSize: valueBytes, MaxEntries: hookKeys}
	if kind == ebpf.Array {
		spec.KeySize = 4
	}
	m, err := createKernelMap(spec)
	if err != nil {
		return err
	}
	w.m = m.m
	for i := range uint64(hookUpdates) {
		k, v := driven(i, hookKeys)
		w.keys = append(w.keys, k[:spec.KeySize]...)
		w.values = append(w.values, v)
	}
	if w.program, err = loadWriter(w.m, asm.FnMapUpdateElem.Call()); err != nil {
		return err
	}
	if w.caller, err = loadWriter(w.m); err != nil {
		return err
	}
	opened, err := host.Open(m.target())
	if err == nil {
		w.opened = opened
	}
	return err
}

func (w *hookWriter) close() {
	if w.opened != nil {
		w.opened.Close()
	}
	w.caller.Close()
	w.program.Close()
	w.m.Close()
}

// loadWriter loads a program that prepares the update of a random key, and then runs call.
func loadWriter(m *ebpf.Map, call ...asm.Instruction) (*ebpf.Program, error) {
	// Do not use XDP here: the kernel then waits for all CPUs before it runs
	// the program repeatedly.
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, License: "GPL",
		Instructions: slices.Concat(argumentInstructions(m), call, asm.Instructions{asm.Return()})})
	if err != nil {
		return nil, fmt.Errorf("load a program that updates a map: %w", err)
	}
	return program, nil
}

// argumentInstructions set the arguments for the update of a random key of the map.
func argumentInstructions(m *ebpf.Map) asm.Instructions {
	const keyAt, valueAt = -keyBytes, -keyBytes - valueBytes
	program := asm.Instructions{
		asm.FnGetPrandomU32.Call(),
		asm.And.Imm(asm.R0, hookKeys-1),
		asm.StoreMem(asm.RFP, keyAt, asm.R0, asm.DWord),
		asm.Mov.Imm(asm.R1, 0),
		asm.StoreMem(asm.RFP, keyAt+8, asm.R1, asm.DWord),
	}
	for at := int16(valueAt); at < keyAt; at += 8 {
		program = append(program, asm.StoreMem(asm.RFP, at, asm.R0, asm.DWord))
	}
	return append(program,
		asm.LoadMapPtr(asm.R1, m.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, keyAt),
		asm.Mov.Reg(asm.R3, asm.RFP),
		asm.Add.Imm(asm.R3, valueAt),
		asm.Mov.Imm(asm.R4, 0),
	)
}

// time returns the nanoseconds of one update.
func (w *hookWriter) time(way hookWay) (float64, error) {
	switch way {
	case wayCall:
		return leastTime(timed(w.call))
	case wayBatch:
		return leastTime(timed(w.batch))
	}
	whole, err := leastTime(repeated(w.program))
	if err != nil {
		return 0, err
	}
	caller, err := leastTime(repeated(w.caller))
	return whole - caller, err
}

// A hookSample makes hookUpdates updates, and returns the nanoseconds for each.
type hookSample func() (float64, error)

// leastTime returns the least of hookSamples samples, because whatever else runs only adds to a sample.
func leastTime(sample hookSample) (float64, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	least := math.Inf(1)
	for range hookSamples {
		ns, err := sample()
		if err != nil {
			return 0, fmt.Errorf("update a map: %w", err)
		}
		least = min(least, ns)
	}
	return least, nil
}

// timed samples system calls.
func timed(update func() error) hookSample {
	return func() (float64, error) {
		began := now()
		err := update()
		return float64(now()-began) / hookUpdates, err
	}
}

// repeated samples a program, which the kernel runs repeatedly and times itself.
func repeated(program *ebpf.Program) hookSample {
	return func() (float64, error) {
		_, took, err := program.Benchmark(make([]byte, 64), hookUpdates, nil)
		return float64(took), err
	}
}

// Call bpf(2) directly: the cost of a library would hide that of the hooks.

type elementAttr struct {
	fd         uint32
	_          uint32
	key, value unsafe.Pointer
	flags      uint64
}

func (w *hookWriter) call() error {
	attr := elementAttr{fd: uint32(w.m.FD())}
	keySize := len(w.keys) / hookUpdates
	for i := range hookUpdates {
		attr.key, attr.value = unsafe.Pointer(&w.keys[i*keySize]), unsafe.Pointer(&w.values[i])
		if err := bpf(unix.BPF_MAP_UPDATE_ELEM, unsafe.Pointer(&attr), unsafe.Sizeof(attr)); err != nil {
			return err
		}
	}
	return nil
}

type batchAttr struct {
	in, out, keys, values unsafe.Pointer
	count, fd             uint32
	elementFlags, flags   uint64
}

func (w *hookWriter) batch() error {
	attr := batchAttr{fd: uint32(w.m.FD()), count: hookUpdates, keys: unsafe.Pointer(&w.keys[0]), values: unsafe.Pointer(&w.values[0])}
	return bpf(unix.BPF_MAP_UPDATE_BATCH, unsafe.Pointer(&attr), unsafe.Sizeof(attr))
}

func bpf(command uintptr, attr unsafe.Pointer, size uintptr) error {
	for {
		switch _, _, errno := unix.RawSyscall(unix.SYS_BPF, command, uintptr(attr), size); errno {
		case 0:
			return nil
		case unix.EINTR:
		default:
			return errno
		}
	}
}
