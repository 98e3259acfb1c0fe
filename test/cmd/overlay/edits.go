package main

import (
	"fmt"
	"strings"
)

// An edit changes one top-level declaration. It adds no line, so that stack traces match Go's source.
type edit struct {
	file string // below GOROOT/src
	decl string // how the declaration begins
	old  string // must occur once in the declaration; empty: new becomes the first statement
	new  string
}

func edits() []edit {
	return []edit{
		{"runtime/extern.go", "func Version(", "buildVersion", `buildVersion + " X:exact"`},

		// Packages fill maps during initialization, so the mode begins before that.
		{"runtime/proc.go", "func main(", "", "exactInit()"},
		{"runtime/synctest.go", "func synctestRun(", "", "exactRestart()"},

		// Maps, hash/maphash and math/rand draw from rand. A new thread must not, because threads
		// start at any time.
		{"runtime/rand.go", "func rand(", "", "if exact.on { return exactRand() }"},
		{"runtime/rand.go", "func mrandinit(", " rand()", " bootstrapRand()"},

		// Hash keys are drawn before the environment is read. The other random numbers of an
		// ordinary process stay random, which MAPGOSSIP_SEED=fresh needs.
		{"runtime/alg.go", "func alginit(", "bootstrapRand()", "exactMix(uint64(i + 1))"},
		{"runtime/alg.go", "func initAlgAES(", "bootstrapRand()", "exactMix(uint64(i + 1))"},

		// The seed orders select cases, timers of the same instant, and goroutines that become
		// runnable.
		{"runtime/select.go", "func selectgo(", "cheaprandn(", "randn("},
		{"runtime/time.go", "func (t *timer) maybeAdd(", "cheaprand()", "rand32()"},
		{"runtime/proc.go", "func runqput(", "", "if exact.on && next && gp.bubble != nil { next = exactRand()&1 == 0 }"},

		// A select arms the timers of its channels in the order of their addresses. Their age
		// replaces the address.
		{"runtime/chan.go", "type hchan ", "\n}", "; serial uintptr\n}"},
		{"runtime/chan.go", "func makechan(", "return c", "if exact.on { exact.channels++; c.serial = exact.channels }; return c"},
		{"runtime/select.go", "func (c *hchan) sortkey(", "", "if c.serial != 0 { return c.serial }"},

		// Real time neither preempts a goroutine nor puts a mutex into starvation mode.
		{"runtime/proc.go", "func retake(", "", "if exact.on { return 0 }"},
		{"runtime/sema.go", "func internal_sync_nanotime(", "", "if exact.on { return 1 }"},

		// The advisor skips a read if earlier reads took much CPU time, so that clock is unavailable.
		{"syscall/syscall_linux.go", "func Syscall(", "", "if exact && trap == SYS_CLOCK_GETTIME && a1 == threadClock { return 0, 0, ENOSYS }"},

		// Without a collector, every allocation touches new memory. Huge pages save most of the
		// page faults.
		{"runtime/mem.go", "func sysMap(", "\n}", "; if exact.on { sysHugePage(v, n) }\n}"},

		// Goroutines keep the large first stack that exactInit sets, because growing stacks is slow.
		{"runtime/stack.go", "func gcComputeStartingStackSize(", "", "if exact.on { return }"},

		// A context keeps its children in a map of pointers.
		{"context/context.go", "type cancelCtx ", "]struct{}", "]uint64"},
		{"context/context.go", "func (c *cancelCtx) propagateCancel(", "]struct{}", "]uint64"},
		{"context/context.go", "func (c *cancelCtx) propagateCancel(", "struct{}{}", "childCount.Add(1)"},
		{"context/context.go", "func (c *cancelCtx) cancel(", "range c.children", "range oldestFirst(c.children)"},
	}
}

// apply returns the edited source. It relies on gofmt, which ends a declaration with a brace in the
// first column.
func (e edit) apply(source string) (string, error) {
	before, rest, _ := strings.Cut(source, "\n"+e.decl)
	body, after, found := strings.Cut(rest, "\n}")
	if !found {
		return "", fmt.Errorf("no declaration begins with %q", e.decl)
	}
	body += "\n}"
	if e.old == "" {
		e.old, e.new = "{", "{ "+e.new+";"
	} else if n := strings.Count(body, e.old); n != 1 {
		return "", fmt.Errorf("%q has %q %d times, want once", e.decl, e.old, n)
	}
	return before + "\n" + e.decl + strings.Replace(body, e.old, e.new, 1) + after, nil
}

const runtimeFile = `package runtime

// exact needs no lock, because an exact process has one P.
var exact struct {
	on          bool
	seed, state uint64
	channels    uintptr // made so far
}

func exactInit() {
	text := gogetenv("MAPGOSSIP_EXACT")
	for _, c := range text {
		exact.seed = exactMix(exact.seed + uint64(c))
	}
	exact.on, exact.state = text != "", ^exact.seed
	if exact.on {
		startingStackSize = 16 << 10
	}
}

// exactRestart makes a bubble independent of how many numbers and time slices the process has used.
func exactRestart() {
	if exact.on {
		exact.state = exact.seed
		getg().m.p.ptr().schedtick = 0
	}
}

// exactRand is SplitMix64.
//
//go:nosplit
func exactRand() uint64 {
	exact.state += 0x9e3779b97f4a7c15
	return exactMix(exact.state)
}

//go:nosplit
func exactMix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
`

const syscallFile = `package syscall

const threadClock = 3 // CLOCK_THREAD_CPUTIME_ID

var exact = func() bool { text, _ := Getenv("MAPGOSSIP_EXACT"); return text != "" }()
`

const contextFile = `package context

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
)

var childCount atomic.Uint64

func oldestFirst(children map[canceler]uint64) iter.Seq[canceler] {
	byAge := func(a, b canceler) int { return cmp.Compare(children[a], children[b]) }
	return slices.Values(slices.SortedFunc(maps.Keys(children), byAge))
}
`
