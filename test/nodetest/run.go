package nodetest

import (
	"flag"
	"iter"
	"os"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/seed"
)

// WithHooksAndScans runs a story twice, each time in a synctest bubble: with kernel hooks, and with scans alone. The story
// applies mode to the configuration of its members.
func WithHooksAndScans(t *testing.T, story func(t *testing.T, mode func(*node.Config))) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { story(t, func(c *node.Config) { c.Capture, c.ScanInterval = mode, 3*time.Second }) })
		})
	}
}

// Exhaustive reports whether the slow tests should run, which MAPGOSSIP_EXHAUSTIVE asks for.
func Exhaustive() bool { return os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" }

// Seeds yields the seeds of the random stories that a test should run: all of them if Exhaustive, and otherwise a twelfth.
func Seeds(all uint64) iter.Seq[uint64] {
	if Exhaustive() {
		return seed.Range(all)
	}
	return seed.Range(max(1, all/12))
}

// Main runs the tests of a package that uses the rig. It trades memory for time, because most tests make much garbage and
// keep a few MB. A higher GOGC would multiply the heaps of the large tests. Benchmarks pay for their garbage.
func Main(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		defer runtime.KeepAlive(make([]byte, 64<<20))
	}
	m.Run()
}
