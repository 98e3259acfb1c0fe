package mapwatch

import (
	"context"
	"errors"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// Kernel is the kernel of one host, as far as replication needs it. Host is the
// real one; package fake has one for tests. All methods are safe for concurrent
// use.
type Kernel interface {
	// Open finds a map and opens it. Errors: ErrNotFound, ErrNotMap, ErrType,
	// ErrPermission, ErrTarget.
	Open(target string) (Map, error)

	// Match returns the targets that a pattern (Target.IsPattern) stands for at present,
	// sorted: the pins in that directory, whether they are maps or not. It does not open
	// them. A directory that does not exist has none. Errors: ErrTarget, ErrPermission.
	Match(pattern string) ([]string, error)

	// Describe says which map a target leads to at present, and what is in it. Any type of map
	// will do. Errors are those of Open.
	Describe(target string) (Description, error)

	// Uses returns what the programs of ProgramsNear do with the elements of all their maps. Maps have
	// the numbers that Describe returns. It leaves out what agents do. Each program is analyzed once,
	// which can take a second. The maps of a program that cannot be read have no uses, because a missing
	// use can change the meaning of the others. If that concerns one of these maps, there is an error
	// beside the uses of the others, see Unread. Since Linux 5.10, with the capabilities of Programs.
	// Errors: ErrPermission, also for a blinded program; ErrUnsupported, also for a program that is too
	// large or not understood; and the cause of the end of ctx.
	Uses(ctx context.Context, maps []uint32) ([]code.Use, error)

	// Inner returns the maps that are in an outer map (array_of_maps,
	// hash_of_maps), as id: targets, sorted and each once. The first call for an
	// outer map reads it. Later ones return what was read some seconds ago at
	// most, and do not wait. See Target.Outer for target. Errors: ErrTarget,
	// ErrNotFound, ErrPermission, ErrNotMap for a directory, and ErrType for a map
	// of another type.
	Inner(target string) ([]string, error)

	// Programs returns the loaded programs that use maps, without those of agents. A program uses an
	// outer map, not those in it. Since Linux 5.9, with BTF, CAP_BPF and CAP_PERFMON. Errors:
	// ErrPermission, ErrUnsupported.
	Programs() ([]Program, error)

	// Namesakes returns all maps with a name of at most NameBytes, open ones included, sorted by
	// ID. It needs CAP_SYS_ADMIN. Errors: ErrPermission.
	Namesakes(name string) ([]Namesake, error)

	// Callees returns the IDs of the programs in a prog_array. It needs CAP_SYS_ADMIN. Errors:
	// ErrNotFound, ErrPermission, ErrType.
	Callees(array uint32) ([]uint32, error)

	// FreeList opens a queue or a stack. Errors: ErrNotFound, ErrNotMap, ErrType,
	// ErrPermission, ErrTarget.
	FreeList(target string) (FreeList, error)

	// Reopen opens the map that the target of m leads to now, to follow a map
	// that was replaced. This Kernel must have opened m; m may be closed.
	// Errors are those of Open, and ErrNotFound while the target still leads to
	// m. An open map keeps its name, so a name: target needs Namesakes instead.
	Reopen(m Map) (Map, error)

	// Watch starts to capture changes of maps that this Kernel opened. A Change
	// names its map by the index in maps. Watch blocks during a self-test: less
	// than a second, some seconds on an emulated machine.
	//
	// With ModeFexit or ModeFentry, the error wraps ErrPermission or
	// ErrUnsupported if this host does not allow it. In every mode,
	// Options.Pins can cause ErrInUse, ErrPermission and other errors.
	Watch(maps []Map, options Options) (Watch, error)

	// CPUs returns how many CPUs the host has, and on how many of them Map.Apply can insert. Both
	// can change at any time.
	CPUs() CPUs

	// Now returns CLOCK_BOOTTIME in nanoseconds, the clock of Change.Captured
	// and Batch.Upto. It never steps back.
	Now() int64

	// Boot identifies this run of the kernel (/proc/sys/kernel/random/boot_id).
	// Map IDs of another run mean nothing. It returns "" if the ID cannot be
	// read.
	Boot() string

	Close() error
}

// BulkReader is a Map that can look up many keys faster than one by one.
type BulkReader interface {
	// LookupAll returns copies of the values of key(0) to key(n-1), with nil for a missing key. It keeps no key, and has
	// the hazards of Map.Lookup. The whole result is nil if this map, kernel or n needs Map.Lookup, and after an error.
	LookupAll(n int, key func(i int) []byte) [][]byte
}

// Scanner is the part of a Map that reads its elements.
type Scanner interface {
	Shape() Shape
	Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error
}

// InsertSearcher is a Map that can find its new keys faster than by a Scan.
type InsertSearcher interface {
	// SearchesInserts reports whether that works and is worthwhile at present. It takes a preallocated hash map for thousands
	// of elements, which is well filled or has never used most of them. SearchesInserts does not block.
	SearchesInserts() bool
	// Inserts returns a Scanner for one goroutine. Each of its scans passes the elements that were inserted since its previous
	// scan. It may also pass others, and pass one twice. The values have the hazards of Map.Lookup. While SearchesInserts is
	// false, a scan passes all elements. The first scan in which it is true may pass none.
	Inserts() Scanner
}

// Layout is the type of a key or a value. A program that overrides the method Layouts of a Map or
// of a Node needs this name. See [layout.Layout].
type Layout = layout.Layout

// Map is an open map. It keeps the kernel's map alive until Close. It is safe
// for concurrent use.
type Map interface {
	Shape() Shape

	// Layouts returns the types of key and value from the map's BTF, or zero
	// values without BTF.
	Layouts() (key, value Layout)

	// Lookup returns a copy of the value of key. In an LPM trie it looks for
	// exactly that prefix. Errors: ErrNotFound if the map has no such key,
	// ErrBusy for a trie that changes faster than it can be read.
	//
	// HAZARD: if a key of a preallocated hash map is overwritten during the
	// lookup, the result can have bytes of another key's value, because the map
	// reuses the replaced element at once (kernel/bpf/hashtab.c). Look twice
	// before acting on an unexpected value.
	//
	// HAZARD: the value of an array's element can be half of one write and half
	// of another if it is longer than a word.
	Lookup(key []byte) ([]byte, error)

	// Apply writes ops in order and sets each Op.Err. It blocks until all are
	// done, uses batches where the kernel has them, and retries a few times
	// after ErrBusy. It waits some 2 s for the kernel to refill its reserve of
	// per-CPU memory. Deleting an absent key succeeds.
	//
	// The hooks recognise these writes as ours, so they never come back as a
	// Change. If an LRU hash map evicts a key to make room, that comes back as
	// Evicted. With Shape.ListEntries, Apply spreads updates over the lists of the
	// reachable CPUs, those with the most free elements first.
	Apply(ops []Op)

	// InPlace returns nil if Apply leaves the bytes that Op.Keep names alone, also
	// while programs write them. Otherwise Apply reads these bytes and writes them
	// back: what a program writes in between is lost, and a timer in the value
	// ends. The error says why. Call InPlace before the first Op with Keep. Errors:
	// ErrUnsupported, ErrPermission, ErrGone.
	//
	// value is the type of the values, from Layouts or from the file that the map
	// was loaded from. It may be unknown if the values have no lock, timer or other
	// data of the kernel.
	//
	// No hook sees a write in place, so it does not count in Counts.Own.
	InPlace(value layout.Layout) error

	// Tally returns a Tally of the counters at these places of the map's values,
	// at most CountersLimit. value is as for InPlace. The caller must close it.
	// Errors: ErrUnsupported, ErrPermission, ErrGone.
	Tally(counters []Counter, value layout.Layout) (Tally, error)

	// VoidNotes is Tally.Redeclare for all counters of any later Tally. Call it if the map is
	// replicated without a Tally, because the notes then miss what is written to the counters.
	VoidNotes() error

	// Window returns a Window of the counters at these places of the map's values, which
	// say at the place since when their programs have counted. The rest is as for Tally.
	Window(since Counter, counters []Counter, value layout.Layout) (Window, error)

	// Timers returns what starts the bpf_timer of elements, so that each of them goes
	// once it has been idle for that long. value is as for InPlace, but must be known.
	// The caller must close it. Errors: ErrUnsupported if values of this map have no
	// timer, ErrPermission, ErrGone.
	Timers(idle time.Duration, value layout.Layout) (Timers, error)

	// Scan calls fn with one part of the map's content after another, until it
	// has passed all or fn or ctx ends it. keys and values hold n elements end
	// to end. They are valid only during the call.
	//
	// Scan passes each element that is in the map during the whole scan exactly
	// once, with a value that it had during the scan. It passes no element
	// twice. The error wraps ErrBusy for a trie that changes faster than it can
	// be read.
	//
	// HAZARD: keys of an LPM trie are overwritten or deleted in the same moment
	// in which the kernel reads them, twice in one place. Scan can then miss an
	// element, or pass the value of a shorter prefix, so look a missing key up
	// before acting on its absence.
	//
	// HAZARD: an rhash grows or shrinks during the Scan, which gives its keys
	// another order. Scan can then miss elements, or pass them twice.
	Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error

	// MayEvict reports whether an LRU map may have Shape.EvictsFrom elements at present, or has just
	// had them. It returns true if the map cannot be read.
	MayEvict() bool

	// PinnedAt returns a Kernel.Now since when the target has been this pin, or 0 if that is unknown.
	PinnedAt() int64

	// ProgramsOnlyRead reports whether the kernel forbids BPF programs to write the map.
	ProgramsOnlyRead() bool

	// Current returns nil while the target still leads to this map. The error
	// wraps ErrGone if it leads to another map or to none: a loader that
	// restarts often pins a new map under the old path.
	Current() error

	Close() error
}

// CPUs counts the CPUs of a host.
type CPUs struct {
	Possible  int   // per-CPU maps and lists are made for these
	Online    int   // programs can run on these
	Reachable int   // Map.Apply can insert on these: the cpuset and the affinity of the process allow them
	Err       error // why the process cannot choose its CPU; Reachable is then 1
}

// Op is one write of an Apply. Key must have KeyBytes, and Value must have
// ElementBytes unless Delete is set.
type Op struct {
	Key    []byte // canonical, as in Scan and Change
	Value  []byte
	Delete bool

	// Keep, unless nil, has a bit for each bit of Value. Where it is 1, an element
	// that is there keeps its bit; a new element gets all of Value. See
	// Map.InPlace. Not with Delete.
	//
	// HAZARD: the map changes an element in place. A program that reads it at the
	// same time can find a part of the old value and a part of the new one. Each
	// number at a multiple of its size is whole, and under a bpf_spin_lock in the
	// value everything is.
	//
	// HAZARD: a program deletes or overwrites the element while it is written, and
	// inserts another key. A preallocated map reuses the memory at once, so bytes
	// of Value can end up in the other key's element. Programs that write through
	// the pointer of a lookup have the same hazard.
	//
	// HAZARD: hundreds of new elements at once are inserted by a batch. If a program
	// inserts one of the keys in that millisecond, none of its bytes are kept.
	Keep []byte

	// IfAbsent makes the write fail with ErrExists if the map has the key (BPF_NOEXIST).
	// Such writes take a system call each. Do not set it for a delete or an array.
	IfAbsent bool
	// IfPresent makes the write fail with ErrNotFound if the map lacks the key (BPF_EXIST). It has
	// the cost and the limits of IfAbsent.
	IfPresent bool

	Err     error // set by Apply: nil, or wraps ErrFull, ErrExists, ErrNotFound, ErrFrozen, ErrGone, ErrBusy, ErrPermission
	Missing bool  // set by Apply: a delete found no element
}

// ErrExists is the error of an Op with IfAbsent whose key the map has.
var ErrExists = errors.New("the map has the key already")

// CountersLimit is how many counters the values of a map can have.
const CountersLimit = 16

// InPlaceLimit is the size in bytes of the longest value that can be written in place, or have counters.
const InPlaceLimit = 1024

// Counter is the place of a number in a value to which programs add.
type Counter struct {
	At    int // a multiple of Bytes
	Bytes int // 4 or 8
}

// Tally adds what other hosts have counted to the counters in the elements of a map, while
// programs go on adding, and tells the two apart: the kernel notes how much is from other hosts.
// These notes last as long as this run of the kernel, so nothing is counted twice or lost when the
// process is killed. A Tally is safe for concurrent use.
//
// The counters can change while the map exists. A Tally with other counters takes the notes over when
// it is first used, and keeps their Author. Close the earlier one before.
//
// In a per-CPU map, a counter is the sum of those of all CPUs.
//
// In an LRU map, Exchange marks an element as used. The note of an evicted element stays until
// Forget, or until a new note needs its space.
//
// HAZARD: in a map that is not per-CPU, a program adds without an atomic operation (counter++), and
// without the value's bpf_spin_lock. What Exchange adds at the same moment can be lost, as what the
// program adds on another CPU can. In a per-CPU map that happens only if the kernel preempts the program
// between its load and its store: in task context, or with PREEMPT_RT.
//
// HAZARD: an element is deleted or evicted while Exchange adds to it, and the map reuses the memory
// for another key. See Op.Keep.
//
// HAZARD: two agents replicate one kernel map. They share the notes, and each undoes what the
// other one adds.
type Tally interface {
	// Author names the notes. It is random, so no other map on any host has the same.
	Author() uint64
	// Exchange adds to elements, and reads what programs have added. It sets each Err.
	Exchange(ops []TallyOp)
	// Forget drops the note about a key. Call it when the element was deleted, or just before
	// Apply deletes it: a new element of this key begins anew.
	Forget(key []byte) error
	// Redeclare voids what the notes say about some counters, each of which has a bit. Call it if
	// these were no counters for a time. See TallyMismatch.Unnoted. Exchange reports any failure.
	Redeclare(counters uint16)
	// Noted reports whether an earlier Tally has left notes about the map, and returns a bit for each
	// counter that they cover. Call it before any other method.
	Noted() (counters uint16, found bool)
	Close() error
}

// TallyOp is about one element. It has a number for each counter. Counters of 4 bytes count
// modulo 2^32.
type TallyOp struct {
	Key []byte
	// Others is what other hosts have added in all. After Exchange, the element has exactly that
	// of them.
	Others []uint64
	// Own is what programs of this host have added in all, after Exchange. Before, it is what they
	// had added to an earlier element of this key; an element without a note gets that, too.
	Own []uint64
	Err error // nil, a *TallyMismatch, or wraps ErrNotFound, ErrFrozen, ErrGone, ErrBusy

	// Mark is noted with the element. Unless it is 0 or Found is set, Exchange first checks that
	// the element has this mark, and that no Rising counter is below Own plus what it has from
	// other hosts. Otherwise nothing changes, and Err is a *TallyMismatch. 0 is noted as 1.
	Mark uint32
	// Rising has a bit for each counter that only a reset lowers.
	Rising uint16
	// ReadOnly leaves the counters as they are, and ignores Others. All that a counter has
	// besides Own is noted as being from other hosts.
	ReadOnly bool
	// Found resolves a TallyMismatch, and is its field of that name. The counters become Others
	// plus Own, plus what programs have added since the mismatch.
	Found []uint64
}

// TallyMismatch is the error of a TallyOp whose element is not as expected.
type TallyMismatch struct {
	Mark   uint32   // Mark is that of the element's note, or 0 if there is no note.
	Others []uint64 // Others is how much the note says to be from other hosts.
	Found  []uint64 // Found is what the counters have.
	// Unnoted has a bit for each counter that was added or redeclared since the note was made. Such
	// a note is a mismatch whatever its Mark.
	Unnoted uint16
}

func (*TallyMismatch) Error() string { return "the counters are not as expected" }

// Window adds to counters that programs begin again. It is safe for concurrent use. The first
// HAZARD of Tally holds for it, too.
//
// HAZARD: it reads an element that a program is just beginning again, and may find the new beginning
// with the old counters.
type Window interface {
	// Add adds to elements, reads what they had just before, and sets each Err.
	Add(ops []WindowOp)
	Close() error
}

// WindowOp is about one element; in a per-CPU map, about the value of one CPU.
type WindowOp struct {
	Key    []byte
	CPU    int
	Add    []uint64 // for each counter
	Only   uint64   // unless 0, nothing is added if Since is another number
	Since  uint64   // since when programs had counted, as they write it
	Counts []uint64 // what each counter had; as long as Add
	Err    error    // nil, or wraps ErrNotFound, ErrFrozen, ErrGone, ErrBusy
}

// Timers starts and stops the bpf_timer (Linux 5.15) in elements that Apply has written: their program gives
// an element one only when it inserts it. An element is idle while nothing in it changes and no
// program starts its timer anew. The kernel looks when the timer fires, so an element that was in
// use goes after one to two times the idle time.
//
// A timer outlives Close and the process, as long as the map is pinned or open. The end of an
// element is a Deleted change, like that by any other timer. Timers is safe for concurrent use.
//
// HAZARD: a program deletes an element while Start looks at it, and the map reuses the memory for
// another key. See Op.Keep. That element then has a timer before its program starts one.
//
// HAZARD: a program starts a stopped timer in the very nanoseconds in which Running looks at it. That
// fails, so only the next packet shows that the element is in use.
type Timers interface {
	// Start starts a timer in each element that has none. It leaves others alone, and keys that
	// the map does not have. After an error, which wraps ErrBusy or ErrGone, repeat it.
	Start(keys [][]byte) error
	// Restart is Start also for elements that have a timer. As after Stop and Running, a callback of the program
	// will not run any more.
	Restart(keys [][]byte) error
	// Stop gives each element a timer that does not run until a program or Restart starts it.
	Stop(keys [][]byte) error
	// Running returns the indexes of the keys whose timers run, also with an error. It restarts these, and stops the others.
	// Like the methods above, it marks each of these elements of an LRU map as used.
	Running(keys [][]byte) ([]int, error)
	// Armed reads the whole map, and returns a function that is false for the keys whose timers were
	// stopped. It marks no element as used. The function is nil if this kernel cannot tell.
	Armed() (func(key []byte) bool, error)
	// Forget drops what the kernel notes about an element in use. Call it when the element was
	// deleted: the notes have room for as many elements as the map.
	Forget(key []byte)
	Close() error
}
