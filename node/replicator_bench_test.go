//go:build linux

package node

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/sched/cputime"
	"github.com/mapgossip/mapgossip/test/need"
)

const (
	iterationEntries = 1_000_000
	iterationLimit   = 100 * time.Millisecond // No iteration should take more CPU time.
)

// iterationMeter finds the iteration of the event loop that takes the most CPU time.
type iterationMeter struct {
	mu      sync.Mutex
	longest time.Duration
	path    string // path has the calls that ran in that iteration, if it has lasted for long.
}

// observe implements loop.Loop.Observe.
func (m *iterationMeter) observe() (ended func()) {
	paths := make(chan string, 1)
	sample := time.AfterFunc(iterationLimit/2, func() { paths <- iterationPaths() })
	stop := cputime.OnThread()
	return func() {
		work := stop()
		path := ""
		if !sample.Stop() {
			path = <-paths
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		if work > m.longest {
			m.longest = work
			m.path = path
		}
	}
}

// take returns the longest iteration since the last call.
func (m *iterationMeter) take() (longest time.Duration, path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	longest, path = m.longest, m.path
	m.longest = 0
	return longest, path
}

var ownCall = regexp.MustCompile(`(?m)^github.com/mapgossip/\S*?([\w.]+)(?:\[\.\.\.\])?\([^*]`)

// iterationPaths returns the calls of the running iterations, the innermost first.
func iterationPaths() string {
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	var path strings.Builder
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		if inner, _, iterates := strings.Cut(stack, "(*Loop).iterate("); iterates {
			for _, call := range ownCall.FindAllStringSubmatch(inner, 12) {
				path.WriteString(strings.TrimPrefix(call[1], ".") + " < ")
			}
			path.WriteString("iterate; ")
		}
	}
	return path.String()
}

// iterationHost is a host with one large map. Its struct begins with the member packets.
type iterationHost struct {
	natBench
	kind   ebpf.MapType
	config Config
	meter  *iterationMeter
	rules  *ebpf.Map
	node   *Node
	stop   func()
}

func newIterationHost(b *testing.B, name string, kind ebpf.MapType, fields string, meter *iterationMeter) *iterationHost {
	h := &iterationHost{natBench: natBench{b, need.BPFFS(b)}, kind: kind, config: DefaultConfig(), meter: meter}
	c := &h.config
	c.Node = name
	c.StateDir = b.TempDir()
	c.Keyring = [][]byte{[]byte(strings.Repeat("k", 32))}
	c.Bind = netip.MustParseAddrPort("127.0.0.1:0")
	c.Logger = slog.New(slog.DiscardHandler)
	c.ScanInterval = DefaultScanInterval // also if this kernel refuses hooks
	c.Maps = []MapConfig{{Name: "rules", Target: filepath.Join(h.dir, "rules"), MapOptions: MapOptions{Convert: "on", Fields: fields}}}
	b.Cleanup(func() { h.rules.Close() })
	return h
}

// load replaces the map by an empty one, whose struct has members of 8 bytes.
func (h *iterationHost) load(members ...string) {
	value := &btf.Struct{Name: "rule", Size: uint32(8 * len(members))}
	for i, name := range members {
		value.Members = append(value.Members, btf.Member{Name: name, Type: &btf.Int{Name: "u64", Size: 8}, Offset: btf.Bits(64 * i)})
	}
	capacity := uint32(iterationEntries)
	if h.kind == ebpf.LRUHash {
		capacity *= 2 // The kernel evicts before such a map is full.
	}
	m, err := ebpf.NewMap(&ebpf.MapSpec{Name: "rules", Type: h.kind, MaxEntries: capacity,
		KeySize: 4, Key: &btf.Int{Name: "u32", Size: 4}, ValueSize: value.Size, Value: value})
	h.must(err)
	h.must(m.Pin(filepath.Join(h.dir, "next")))
	h.must(os.Rename(filepath.Join(h.dir, "next"), filepath.Join(h.dir, "rules")))
	h.must(h.rules.Close())
	h.rules = m
}

// fill writes all elements of a map whose struct has two members.
func (h *iterationHost) fill() {
	keys := make([]uint32, iterationEntries)
	values := make([][2]uint64, iterationEntries)
	for i := range keys {
		keys[i] = uint32(i)
		values[i] = [2]uint64{5, 1}
	}
	_, err := h.rules.BatchUpdate(keys, values, nil)
	h.must(err)
}

func (h *iterationHost) start() {
	n, err := New(h.config)
	h.must(err)
	n.loop.Observe = h.meter.observe
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	h.node = n
	h.stop = sync.OnceFunc(func() {
		cancel()
		h.must(<-ended)
		h.node = nil
	})
	h.Cleanup(h.stop)
}

// await polls the status until reached returns true.
func (h *iterationHost) await(reached func(Status) bool) {
	for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
		s, err := h.node.Status(h.Context())
		h.must(err)
		if reached(s) {
			return
		}
		if time.Since(began) > natPatience {
			h.Fatalf("the status stays %+v", s)
		}
	}
}

// awaitEntries waits until the pinned map has all entries and sums, and the agent has read it again.
func (h *iterationHost) awaitEntries() {
	info, err := h.rules.Info()
	h.must(err)
	id, _ := info.ID()
	h.await(func(s Status) bool {
		return s.Ready && len(s.Maps) == 1 && s.Maps[0].Bound && s.Maps[0].ID == uint32(id) && s.Maps[0].Entries == iterationEntries
	})
	h.await(func(Status) bool { return h.node.Flush(h.Context()) == nil })
	flushed := time.Now()
	// Housekeeping judges the first read meanwhile, and saves the keys of the loader.
	h.await(func(Status) bool { return time.Since(flushed) > metaInterval })
	value := make([]uint64, h.rules.ValueSize()/8)
	h.must(h.rules.Lookup(uint32(iterationEntries-1), value))
	if value[0] != 5 {
		h.Fatalf("the last element has %d packets, want 5", value[0])
	}
}

// BenchmarkLongestIteration reports the CPU time of the longest iteration of the event loop, in
// milliseconds, with a million entries in a map of this machine's kernel. The status is polled all
// the time. The log has the calls of each iteration that exceeds iterationLimit.
//
//	ms-first     a first start on a full map
//	ms-new-keys  a start with state, on a map whose keys are all new and need stamps
//	ms-restart   a stop, and a start with state
//	ms-dump      all entries are listed
//	ms-join      a second host joins with an empty map, and leaves; the figure is for both hosts
//	ms-replace   a loader replaces the kernel map by an empty one
//	ms-reload    a reload changes an option of the map
//	ms-convert   a loader adds a member to the struct
//	ms-refuse    a loader renames a member, so that the entries go into a dump
func BenchmarkLongestIteration(b *testing.B) {
	const counter = "value.packets: count up"
	b.Run("hash", func(b *testing.B) { benchmarkIterations(b, ebpf.Hash, "") })
	b.Run("lru", func(b *testing.B) { benchmarkIterations(b, ebpf.LRUHash, "") })
	b.Run("array", func(b *testing.B) { benchmarkIterations(b, ebpf.Array, "") })
	b.Run("counted-hash", func(b *testing.B) { benchmarkIterations(b, ebpf.Hash, counter) })
	b.Run("counted-array", func(b *testing.B) { benchmarkIterations(b, ebpf.Array, counter) })
}

func benchmarkIterations(b *testing.B, kind ebpf.MapType, fields string) {
	meter := new(iterationMeter)
	report := func(scenario string) {
		longest, path := meter.take()
		b.ReportMetric(float64(longest.Milliseconds()), "ms-"+scenario)
		if longest > iterationLimit {
			b.Logf("%s: %v in %s", scenario, longest.Round(time.Millisecond), path)
		}
	}
	for b.Loop() {
		if fields == "" { // Counters would add only time.
			loaded := newIterationHost(b, "loaded", kind, fields, meter)
			loaded.load("packets", "action")
			loaded.start()
			loaded.await(func(s Status) bool { return s.Ready })
			loaded.stop()
			loaded.load("packets", "action")
			loaded.fill()
			loaded.start()
			loaded.awaitEntries()
			loaded.stop()
			report("new-keys")
		}

		host := newIterationHost(b, "first", kind, fields, meter)
		host.load("packets", "action")
		host.fill()
		host.start()
		host.awaitEntries()
		report("first")

		host.stop()
		host.start()
		host.awaitEntries()
		report("restart")

		host.must(host.node.Entries(b.Context(), "rules", false, func([]Entry) error { return nil }))
		report("dump")

		joiner := newIterationHost(b, "joiner", kind, fields, meter)
		address, _ := host.node.Address()
		joiner.config.Join = []string{address}
		joiner.load("packets", "action")
		joiner.start()
		joiner.awaitEntries()
		joiner.node.Retire()
		joiner.stop()
		report("join")

		host.load("packets", "action")
		host.awaitEntries()
		report("replace")

		host.config.Maps[0].Events = EventsUpdate
		host.must(host.node.Reload(b.Context(), host.config))
		host.awaitEntries()
		report("reload")

		host.load("packets", "action", "port")
		host.awaitEntries()
		report("convert")

		host.load("packets", "verdict", "port", "zone")
		host.await(func(Status) bool {
			dumps, _ := filepath.Glob(filepath.Join(host.config.StateDir, "unconverted-*.json"))
			return len(dumps) > 0
		})
		host.stop()
		report("refuse")
	}
	b.ReportMetric(0, "ns/op")
}
