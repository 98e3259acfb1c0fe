//go:build linux

package main

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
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
	watched bool          // the written map is watched; otherwise another one is
}

// modeFullRing is mapwatch.ModeFexit with a ring that nobody reads.
const modeFullRing mapwatch.Mode = "fexit, full ring"

func hookStates() []hookState {
	return []hookState{
		{}, {modeNothing, false}, {modeTwo, false}, {modeLeast, false}, {modeLeast, true},
		{mapwatch.ModeFexit, false}, {mapwatch.ModeFexit, true}, {modeFullRing, true},
		{mapwatch.ModeFentry, false}, {mapwatch.ModeFentry, true},
	}
}

// hookWay is a way to update a map.
type hookWay string

const (
	wayCall    hookWay = "system call"
	wayBatch   hookWay = "batch call, an entry"
	wayProgram hookWay = "BPF program"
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
	return fmt.Sprintf("%s, %s, watched %v", way, s.mode, s.watched)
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
	var maps [2]*kernelMap // the first one is watched
	var opened [2]mapwatch.Map
	var writers [2]*hookWriter
	for i := range maps {
		if maps[i], err = newKernelMap(hookKeys); err != nil {
			return hookCosts{}, err
		}
		defer maps[i].close()
		if opened[i], err = host.Open(maps[i].target()); err != nil {
			return hookCosts{}, err
		}
		defer opened[i].Close()
		if writers[i], err = newHookWriter(maps[i]); err != nil {
			return hookCosts{}, err
		}
		defer writers[i].program.Close()
	}
	costs := hookCosts{NS: make(map[string]float64)}
	if costs.InstructionNS, err = timeInstruction(); err != nil {
		return hookCosts{}, err
	}
	watch := func(mode mapwatch.Mode) (detach func() error, err error) {
		watch, err := host.Watch(opened[:1], mapwatch.Options{Mode: mode})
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
	var attached mapwatch.Mode
	detach := func() error { return nil }
	defer func() { err = errors.Join(err, detach()) }()
	for _, s := range hookStates() {
		if s.mode != attached {
			if err := errors.Join(detach(), awaitDetached()); err != nil {
				return hookCosts{}, err
			}
			attach := watch
			if isYardstick(s.mode) {
				attach = func(mode mapwatch.Mode) (func() error, error) { return attachLeast(mode, opened[0].Shape().ID) }
			} else if s.mode == modeFullRing {
				attach = func(mapwatch.Mode) (func() error, error) { return watchWithFullRing(host, opened[0], writers[0]) }
			}
			detach = func() error { return nil }
			next, err := attach(s.mode)
			if err != nil {
				return hookCosts{}, err
			}
			detach, attached = next, s.mode
		}
		w := writers[1]
		if s.watched {
			w = writers[0]
		}
		for _, way := range hookWays() {
			samples, err := w.time(way)
			if err != nil {
				return hookCosts{}, err
			}
			costs.NS[costName(way, s)] = slices.Min(samples) // what else runs only adds to it
		}
	}
	return costs, nil
}

// watchWithFullRing watches a map, and fills the ring. detach fails if the ring has taken a record since.
func watchWithFullRing(host *mapwatch.Host, m mapwatch.Map, w *hookWriter) (detach func() error, err error) {
	watch, err := host.Watch([]mapwatch.Map{m}, mapwatch.Options{Mode: mapwatch.ModeFexit, RingBytes: os.Getpagesize(), Queue: 1})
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
	m       *kernelMap
	program *ebpf.Program
	keys    []key
	values  []value
}

func newHookWriter(m *kernelMap) (*hookWriter, error) {
	w := &hookWriter{m: m, keys: make([]key, hookKeys), values: make([]value, hookKeys)}
	for i := range w.keys {
		w.keys[i], w.values[i] = driven(uint64(i), hookKeys)
	}
	// Do not use XDP here: the kernel then waits for all CPUs before it runs
	// the program repeatedly.
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SocketFilter, License: "GPL", Instructions: updateInstructions(m.m)})
	if err != nil {
		return nil, fmt.Errorf("load a program that updates a map: %w", err)
	}
	w.program = program
	return w, nil
}

// updateInstructions update a random key of the map.
func updateInstructions(m *ebpf.Map) asm.Instructions {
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
		asm.FnMapUpdateElem.Call(),
		asm.Return(),
	)
}

// time returns samples of one way, in nanoseconds for each update.
func (w *hookWriter) time(way hookWay) ([]float64, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	samples := make([]float64, hookSamples)
	for i := range samples {
		began := now()
		took := time.Duration(0)
		var err error
		switch way {
		case wayCall:
			err = w.call()
		case wayBatch:
			err = w.batch()
		case wayProgram:
			took, err = w.run()
		}
		if err != nil {
			return nil, fmt.Errorf("update a map by %s: %w", way, err)
		}
		samples[i] = float64(took)
		if took == 0 {
			samples[i] = float64(now()-began) / hookUpdates
		}
	}
	return samples, nil
}

// Call bpf(2) directly: the cost of a library would hide that of the hooks.

type elementAttr struct {
	fd         uint32
	_          uint32
	key, value unsafe.Pointer
	flags      uint64
}

func (w *hookWriter) call() error {
	attr := elementAttr{fd: uint32(w.m.m.FD())}
	for i := range hookUpdates {
		attr.key, attr.value = unsafe.Pointer(&w.keys[i%hookKeys]), unsafe.Pointer(&w.values[i%hookKeys])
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
	attr := batchAttr{fd: uint32(w.m.m.FD()), count: hookUpdates, keys: unsafe.Pointer(&w.keys[0]), values: unsafe.Pointer(&w.values[0])}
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

// run makes the kernel run the program repeatedly and returns the average time,
// as the kernel measured it.
func (w *hookWriter) run() (time.Duration, error) {
	packet := make([]byte, 64)
	binary.NativeEndian.PutUint64(packet, 1)
	_, took, err := w.program.Benchmark(packet, hookUpdates, nil)
	return took, err
}
