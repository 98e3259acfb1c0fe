package bpfmap

import "time"

// Mode is a way to capture changes.
type Mode string

const (
	ModeAuto   Mode = "auto"   // the best that this host allows
	ModeFexit  Mode = "fexit"  // hooks that see the result of each operation (Linux 5.10, BTF)
	ModeFentry Mode = "fentry" // hooks before each update, which only say which key to look up; deletes as with fexit
	ModeScan   Mode = "scan"   // no hooks: the caller scans the whole map now and then
)

// Options of a Watch. A zero field means its default.
//
// With Pins, the capture survives the Watch and the process. The next Watch
// with the same Pins continues where the last one stopped, and first delivers
// the records that arrived in between. A record stays in the ring, and takes
// room there, until its Batch and all earlier ones are released. So the next
// Watch delivers again what was not released, see Change.Inherited.
//
// If something may be missing, a Batch lists the maps in Rescan. It lists every
// map if
//   - there was no capture to take over, or it differs in its maps, their
//     order, the mode, the ring size or the programs, which a release of
//     mapgossip can change. The old capture ends after the new one has
//     started.
//   - the last Watch was not closed (kill -9), or one of its Batches was not
//     released.
//
// It lists single maps if the ring was full or the kernel skipped hooks.
//
// After Close, Batches may still hold batches that were read from the ring:
// receive and release them all. Writes of Map.Apply while no Watch exists count
// as writes of others.
//
// Watch makes the directory if it is missing, for this user only. One Watch at
// a time can use it; others get ErrInUse. Watch touches nothing in it but
// captures, whose names are "capture_" and 32 hexadecimal digits. A capture
// without a Watch still costs memory, and time in every write; remove the
// directory to end it. ModeScan pins nothing, says so in Reason, and ends
// pinned captures.
type Options struct {
	Mode      Mode          // default ModeAuto
	RingBytes int           // default 8 MiB; a power of two, at least one page
	Poll      time.Duration // longest time that a record waits for others to share its Batch; default 1 ms
	Queue     int           // capacity of Batches; default 256
	Pins      string        // directory on a BPF file system for a capture that survives Close; empty: none
}

// Batch is what was captured since the last one.
type Batch struct {
	Changes []Change
	// Upto: this batch and the earlier ones have every change that was made
	// before this time (Kernel.Now), however late its record was. Changes that
	// no hook sees, and maps in Rescan, are exceptions. Upto never decreases.
	// It moves some time after Changes, or on request by Barrier, and is 0
	// until it is first known.
	//
	// HAZARD: a writer stands still between its write and the hook, for a whole grace
	// period of RCU. Upto passes the write, and its record comes in a later Batch, if
	// the writer is
	//   - a sleepable program, or
	//   - a system call that updates a per-CPU map, in the few instructions after its
	//     RCU read section (in bpf_percpu_hash_update or bpf_percpu_array_update).
	//     This takes a kernel with CONFIG_PREEMPT_RCU.
	//
	// HAZARD: the hook on lookup_and_delete_batch runs when all keys of the call are
	// deleted. Upto does not wait for it, so Drained can come in a later Batch.
	Upto int64
	// Rescan lists maps (by index, without duplicates) that lost records: only
	// a scan finds what changed.
	Rescan []int
	// Drained lists those maps of Rescan from which lookup_and_delete_batch
	// deleted keys. No record says which keys.
	Drained []int

	recycle  func() // returns the memory of Changes to its pool; may be nil
	released func() // called by Release; may be nil
}

// PooledBatch returns a Batch whose Release clears Changes and calls recycle, unless recycle is nil.
// It is for implementations of Watch.
func PooledBatch(changes []Change, recycle func()) Batch {
	return Batch{Changes: changes, recycle: recycle}
}

// Release returns Changes, with all keys and values, to the Watch for reuse.
// Reused memory is faster than new memory. Call it at most once for each batch,
// and only if nothing of Changes is still in use.
//
// With Options.Pins, Release also says that the batch was handled: its changes
// are saved where they survive this process, and its Rescan was done or will be
// done in any case. Release may follow Watch.Close; it then counts only if all
// batches are released before the next Watch begins.
func (b *Batch) Release() {
	if recycle := b.recycle; recycle != nil {
		b.Changes = nil
		b.recycle = nil
		recycle()
	}
	if released := b.released; released != nil {
		b.released = nil
		released()
	}
}

// OnRelease makes Release call fn. It is for implementations of Watch.
func (b *Batch) OnRelease(fn func()) { b.released = fn }

// Kind of a Change.
type Kind uint8

const (
	Updated Kind = iota + 1 // Value is what was written
	Deleted                 // Value is nil
	// Touched: the key may have been updated, so look it up. It comes with
	// ModeFentry, and for a value that is too large for the ring. The write may
	// still be in progress until Batch.Upto is after Change.Captured.
	Touched
	Evicted // an LRU map removed the key to make room; Value is nil
)

// Change is one captured change. The receiver owns Key, Value and LastValue.
type Change struct {
	Map  int
	Kind Kind

	// Inherited is set with Options.Pins if the change was made before an earlier
	// Watch last delivered a record, or before its process last called Map.Apply.
	// That process may have handled the change, or written over it. If the ring
	// has dropped later records of the map, inherited ones are left out: what they
	// say would not tell a later write of a program from one of that process.
	Inherited bool

	// LastValue is what an Evicted element held. It is nil in a per-CPU map, and
	// if the value has a timer or a kernel pointer, or is too large for the ring.
	LastValue []byte

	Key      []byte
	Value    []byte
	Captured int64 // when the kernel saw it (Kernel.Now)
	CPU      uint32
	Context  Context  // the thread or interrupt that wrote
	PID      uint32   // process on that CPU, in the initial PID namespace; 0: unknown, or an interrupt of an idle CPU
	Source   Source   // SourceUnknown unless Watch.NameWriters is on
	Comm     [16]byte // name of the process, padded with zeros; all zero unless Watch.NameWriters is on
}

// Context identifies one thread, or the softirqs of one CPU: packets that it
// receives (XDP, TC) and timers. Records can be late, so their order is the
// order of the writes only for Changes with the same known Context.
//
// HAZARD: a BPF program on a kernel function or raw tracepoint runs in the
// middle of a write and writes the same key. It has the same Context, but its
// record comes first and its write second.
type Context uint32

// ContextUnknown equals no Context, not even itself. It stands for hardware
// interrupts, idle CPUs, kernels that do not tell, and writes of Map.Apply that
// were captured while no Watch existed.
const ContextUnknown Context = 0

// Ordered reports whether records of c and d arrive in the order of their
// writes.
func (c Context) Ordered(d Context) bool { return c == d && c != ContextUnknown }

// Source says where a change came from. It is SourceUnknown if no hook saw the
// change.
//
// It is derived from the state of the CPU at that moment. SourceSyscall is
// wrong if a program ran during a map's system call: an fentry program on a
// function of the call; before Linux 6.0 also a program of a kprobe, tracepoint
// or perf event; and any program on a CPU where a task was preempted inside
// such a call. On PREEMPT_RT, softirqs count as programs of the thread that
// serves them.
type Source uint8

const (
	SourceUnknown   Source = iota
	SourceSyscall          // bpf(2), called by process PID
	SourceProgram          // a BPF program in process PID, or on its behalf
	SourceInterrupt        // a BPF program in an interrupt (XDP, TC on receive, timers) of process PID
)

// String returns syscall, program, interrupt, or "" for SourceUnknown.
func (s Source) String() string {
	return [...]string{"", "syscall", "program", "interrupt"}[s]
}

// Counts are counters of one map since its capture began, which may be before
// this Watch. They never decrease.
type Counts struct {
	Captured uint64 // records that were written to the ring
	Own      uint64 // our own applies, which were recognised and left out
	Failed   uint64 // operations that failed and changed nothing (ModeFexit only)
	Dropped  uint64 // records that found no room in the ring
	Missed   uint64 // changes that no hook saw because the kernel's recursion guard skipped it, for all maps of this type on the host
	Caught   uint64 // part of Captured: recorded by a second program because the first one was skipped
}

// Reason says why changes are not captured in a better way. The zero value means that
// nothing limits the capture.
type Reason struct {
	Text   string // Text is the whole explanation.
	Cause  string // Cause is Text in a few words. It is empty if there is no shorter form.
	Remedy string // Remedy is the part of Text that says what to do, if Cause is set and a remedy is known.
}
