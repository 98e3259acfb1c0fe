//go:build linux

package node

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strconv"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/agent/garbage"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/test/need"
)

const convertedEntries = 1_000_000

// convertBench is a host with a large map named rules, and a small one named other.
type convertBench struct {
	natBench
	stateDir string
	rules    *ebpf.Map
	node     *Node
	stop     func()
}

// pinRules replaces the large map by an empty one, whose struct has members of 8 bytes.
func (b *convertBench) pinRules(members ...string) {
	value := &btf.Struct{Name: "rule", Size: uint32(8 * len(members))}
	for i, name := range members {
		value.Members = append(value.Members, btf.Member{Name: name, Type: &btf.Int{Name: "u64", Size: 8}, Offset: btf.Bits(64 * i)})
	}
	m, err := ebpf.NewMap(&ebpf.MapSpec{Name: "rules", Type: ebpf.Hash, MaxEntries: convertedEntries,
		KeySize: 4, Key: &btf.Int{Name: "u32", Size: 4}, ValueSize: value.Size, Value: value})
	b.must(err)
	b.must(m.Pin(filepath.Join(b.dir, "next")))
	b.must(os.Rename(filepath.Join(b.dir, "next"), filepath.Join(b.dir, "rules")))
	b.must(b.rules.Close())
	b.rules = m
}

func (b *convertBench) start() {
	c := DefaultConfig()
	c.Node, c.StateDir = "host", b.stateDir
	c.Bind, c.Logger = netip.MustParseAddrPort("127.0.0.1:0"), slog.New(slog.DiscardHandler)
	c.ScanInterval = DefaultScanInterval // also if this kernel refuses hooks
	c.Maps = []MapConfig{{Name: "rules", Target: filepath.Join(b.dir, "rules"), MapOptions: MapOptions{Convert: "on"}}, {Name: "other", Target: filepath.Join(b.dir, "other")}}
	n, err := New(c)
	b.must(err)
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	b.node = n
	b.stop = func() {
		cancel()
		b.must(<-ended)
		b.node, b.stop = nil, nil
	}
}

// awaitRules waits until the pinned map has all entries. Meanwhile it writes to the other map, and
// returns the longest time that a write took.
func (b *convertBench) awaitRules() (longest time.Duration) {
	info, err := b.rules.Info()
	b.must(err)
	id, _ := info.ID()
	for done := false; !done; time.Sleep(5 * time.Millisecond) {
		began := time.Now()
		_, err := b.node.Put(b.Context(), "other", "01000000", "01000000")
		b.must(err)
		b.must(b.node.Call(b.Context(), func() {
			m := b.node.maps.byName["rules"]
			entries, _ := m.State.Store.Len()
			pending, _ := m.State.Backlog.Pending()
			done = m.Shape.ID == uint32(id) && m.Stage == feature.Live && entries == convertedEntries && pending == 0
		}))
		longest = max(longest, time.Since(began))
	}
	var value []byte
	b.must(b.rules.Lookup(uint32(convertedEntries-1), &value))
	return longest
}

// awaitNotice waits until the agent has seen another pin, for which it checks once a second.
func (b *convertBench) awaitNotice() {
	b.must(b.node.loop.WaitUntil(b.Context(), func() bool { return b.node.maps.byName["rules"].Stage != feature.Live }))
}

// measure returns how long f takes, and the peak of the resident memory meanwhile, in KiB.
func (b *convertBench) measure(f func()) (seconds, peak float64) {
	debug.FreeOSMemory()
	b.must(os.WriteFile("/proc/self/clear_refs", []byte("5"), 0)) // This resets the peak.
	began := time.Now()
	f()
	seconds = time.Since(began).Seconds()
	status, err := os.ReadFile("/proc/self/status")
	b.must(err)
	peak, err = strconv.ParseFloat(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1]), 64)
	b.must(err)
	return seconds, peak
}

// BenchmarkConvert converts a million entries in maps of this machine's kernel, and compares that with
// a restart that has this state. Each time ends when the kernel map has all entries.
//
//	s-restart      a stop and a start, with an empty kernel map as after a reboot
//	x-time         a conversion while the agent runs, from when it sees the new pin, against that restart
//	x-time-same    the same against a restart whose kernel map has kept its elements
//	x-memory       its peak of resident memory against the lower one of the two restarts
//	x-start-...    the same for a stop, and a start that converts
//	ms-held-up     the longest write to another map during the conversion
func BenchmarkConvert(b *testing.B) {
	go garbage.Limit(b.Context()) // The agent does so, too.
	members := []string{"tenant", "limit", "until"}
	host := &convertBench{natBench: natBench{b, need.BPFFS(b)}, stateDir: b.TempDir()}
	host.pin("other", ebpf.Hash, 4, 4, 1)
	host.pinRules(members...)
	keys, values := make([]uint32, convertedEntries), make([][3]uint64, convertedEntries)
	for i := range keys {
		keys[i], values[i] = uint32(i), [3]uint64{uint64(i), 1000}
	}
	_, err := host.rules.BatchUpdate(keys, values, nil)
	host.must(err)
	host.start()
	defer func() {
		host.stop()
		host.must(host.rules.Close())
	}()
	host.awaitRules()

	// restart measures the memory of the second run alone, as if that were another process.
	restart := func(members ...string) (seconds, peak float64) {
		stopping, _ := host.measure(host.stop)
		if members != nil {
			host.pinRules(members...)
		}
		seconds, peak = host.measure(func() {
			host.start()
			host.awaitRules()
		})
		return stopping + seconds, peak
	}
	for b.Loop() {
		sameTime, samePeak := restart()
		emptyTime, emptyPeak := restart(members...)
		var heldUp time.Duration
		host.pinRules(append([]string{"port"}, members...)...)
		host.awaitNotice()
		liveTime, livePeak := host.measure(func() { heldUp = host.awaitRules() })
		startTime, startPeak := restart(members...)

		b.ReportMetric(0, "ns/op")
		b.ReportMetric(emptyTime, "s-restart")
		b.ReportMetric(liveTime/emptyTime, "x-time")
		b.ReportMetric(liveTime/sameTime, "x-time-same")
		b.ReportMetric(livePeak/min(samePeak, emptyPeak), "x-memory")
		b.ReportMetric(startTime/emptyTime, "x-start-time")
		b.ReportMetric(startPeak/min(samePeak, emptyPeak), "x-start-memory")
		b.ReportMetric(float64(heldUp.Milliseconds()), "ms-held-up")
	}
}
