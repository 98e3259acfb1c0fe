// Package cluster tests package parsecache in running Nodes. Beside the tests inside that package,
// these tests would make Go compile package node once more.
package cluster

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/sys/parsecache"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// A start keeps what it has parsed until its first scans end, however long that takes, and no longer.
// The test is here and not in package node, because it needs a process without other Nodes.
func TestStartHoldsWhatItParses(t *testing.T) {
	type key struct{}
	isKept := func() bool {
		_, _ = parsecache.Get(key{}, func() (bool, error) { return true, nil })
		runtime.GC()
		kept, _ := parsecache.Get(key{}, func() (bool, error) { return false, nil })
		runtime.GC()
		return kept
	}
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{})
		slow := r.Open(c)
		nodetest.Pass(time.Hour)
		if !isKept() {
			t.Error("a slow start must parse again")
		}
		r.RunNode(slow, c, kernel, m)
		nodetest.Pass(time.Second)
		if isKept() {
			t.Error("a running Node keeps what its start has parsed")
		}

		c, kernel, _ = r.Prepare(1, mapwatch.Shape{})
		defer kernel.Close()
		unused := r.Open(c)
		if err := unused.Close(); err != nil {
			t.Error(err)
		}
		if isKept() {
			t.Error("a Node that was closed before Run keeps what it has parsed")
		}
		runtime.KeepAlive(unused)
	})
}
