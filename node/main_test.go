package node

import (
	"flag"
	"runtime"
	"testing"
)

// TestMain trades memory for time: most tests make much garbage and keep a few MB. A higher GOGC would
// multiply the heaps of the large tests. Benchmarks pay for their garbage.
func TestMain(m *testing.M) {
	flag.Parse()
	if flag.Lookup("test.bench").Value.String() == "" {
		defer runtime.KeepAlive(make([]byte, 64<<20))
	}
	m.Run()
}
