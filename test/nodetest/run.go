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
	_ "github.com/mapgossip/mapgossip/test/raceproc" // Tests that use this package run in virtual time, and so need raceproc.
	"github.com/mapgossip/mapgossip/test/seed"
)

// WithHooksAndScans runs a test function twice, each time in a synctest bubble: with kernel hooks, and
// with scans alone. The function must apply its argument mode to the configuration of each member.
func WithHooksAndScans(t *testing.T, story func(t *testing.T, mode func(*node.Config))) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
		t.Run(string(mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { story(t, func(c *node.Config) { c.Capture, c.ScanInterval = mode, 3*time.Second }) })
		})
	}
}

// Exhaustive reports whether the slow tests should run, which MAPGOSSIP_EXHAUSTIVE asks for.
func Exhaustive() bool { return os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" }

// Seeds yields the seeds with which a randomized test should run: all of them if Exhaustive, and
// otherwise a twelfth.
func Seeds(all uint64) iter.Seq[uint64] {
	if Exhaustive() {
		return seed.Range(all)
	}
	return seed.Range(max(1, all/12))
}

// Main is the TestMain of a package that uses the rig. It makes the garbage collector run less
// often, because most tests make much garbage and keep only a few MB. It does not simply raise
// GOGC, which would multiply the heaps of the large tests. Benchmarks run with the usual collector,
// so that their results include its cost.
func Main(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		defer runtime.KeepAlive(make([]byte, 64<<20))
	}
	m.Run()
}
