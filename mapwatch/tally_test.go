//go:build linux

package mapwatch_test

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// tallyOf opens a Tally of the counter of a map of newCountedMap.
func tallyOf(t *testing.T, m mapwatch.Map) mapwatch.Tally {
	t.Helper()
	tally, err := m.Tally([]mapwatch.Counter{{At: 8, Bytes: 8}}, valueLayout(m))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tally.Close() })
	return tally
}

// exchange is Tally.Exchange for key 0.
func exchange(t *testing.T, tally mapwatch.Tally, others, own uint64) uint64 {
	t.Helper()
	ops := []mapwatch.TallyOp{{Key: make([]byte, 4), Others: []uint64{others}, Own: []uint64{own}}}
	if tally.Exchange(ops); ops[0].Err != nil {
		t.Fatal(ops[0].Err)
	}
	return ops[0].Own[0]
}

func packetsOf(t *testing.T, m mapwatch.Map) uint64 {
	t.Helper()
	element, err := m.Lookup(make([]byte, 4))
	if err != nil {
		t.Fatal(err)
	}
	packets := uint64(0)
	for cpu := range max(m.Shape().CPUs, 1) {
		packets += binary.NativeEndian.Uint64(m.Shape().Slot(element, cpu)[8:])
	}
	return packets
}

// TestTally: while programs add on several CPUs, Exchange adds what other hosts have counted, and
// tells the two apart to the last packet. So does the next process, which got nothing from the one
// before.
func TestTally(t *testing.T) {
	const threads, runs, each = 4, 100, 500
	for _, mapType := range []ebpf.MapType{ebpf.Hash, ebpf.Array, ebpf.PerCPUHash, ebpf.PerCPUArray} {
		t.Run(mapType.String(), func(t *testing.T) {
			m, count := newCountedMap(t, mapType, 1)
			if !reachesAllCPUs(t, m) {
				return
			}
			write := []mapwatch.Op{{Key: make([]byte, 4), Value: append(make([]byte, m.Shape().ElementBytes()-1), 1)}}
			if m.Apply(write); write[0].Err != nil {
				t.Fatal(write[0].Err)
			}
			count(7)
			tally := tallyOf(t, m)
			if own := exchange(t, tally, 1000, 0); own != 7 {
				t.Errorf("%d packets are this host's, want 7", own)
			}
			var counting sync.WaitGroup
			for range threads {
				counting.Go(func() {
					for range runs {
						count(each)
					}
				})
			}
			done := make(chan struct{})
			go func() { counting.Wait(); close(done) }()
			others, last := uint64(1000), uint64(0)
			for running := true; running; {
				select {
				case <-done:
					running = false
				default:
				}
				others += 3
				if others%2 == 0 { // another host has set its own to zero
					others -= 2
				}
				own := exchange(t, tally, others, last)
				if own < last {
					t.Fatalf("this host had counted %d packets, and now %d", last, own)
				}
				last = own
				if others%16 == 0 { // the process ends, and another one begins
					tally = tallyOf(t, m)
				}
			}
			const want = 7 + threads*runs*each
			if own := exchange(t, tally, others, last); own != want || packetsOf(t, m) != want+others {
				t.Errorf("%d packets are this host's, and %d in all, want %d and %d", own, packetsOf(t, m), want, want+others)
			}
		})
	}
}

// TestTallyNewElement: an element that is created again gets what all hosts had counted, its own
// included, if the caller says so.
func TestTallyNewElement(t *testing.T) {
	m, count := newCountedMap(t, ebpf.Hash, 1)
	apply := func(op mapwatch.Op) {
		op.Key = make([]byte, 4)
		if ops := []mapwatch.Op{op}; true {
			if m.Apply(ops); ops[0].Err != nil {
				t.Fatal(ops[0].Err)
			}
		}
	}
	tally := tallyOf(t, m)
	ops := []mapwatch.TallyOp{{Key: make([]byte, 4), Others: []uint64{1}, Own: []uint64{0}}}
	if tally.Exchange(ops); !errors.Is(ops[0].Err, mapwatch.ErrNotFound) {
		t.Errorf("for an element that is not there, the error is %v", ops[0].Err)
	}
	apply(mapwatch.Op{Value: make([]byte, 24)})
	count(5)
	exchange(t, tally, 100, 0)
	if err := tally.Forget(make([]byte, 4)); err != nil {
		t.Fatal(err)
	}
	apply(mapwatch.Op{Delete: true})
	apply(mapwatch.Op{Value: make([]byte, 24)})
	count(2)
	if own := exchange(t, tally, 100, 5); own != 7 || packetsOf(t, m) != 107 {
		t.Errorf("%d packets are this host's, and %d in all, want 7 and 107", own, packetsOf(t, m))
	}
}

// TestTallyFiles: the notes about a map go once the map is gone, and notes with other counters
// replace them when they are first used.
func TestTallyFiles(t *testing.T) {
	m, _ := newCountedMap(t, ebpf.Array, 1)
	tallyOf(t, m)
	dir := filepath.Join(filepath.Dir(m.Shape().Target), "mapgossip")
	gone := filepath.Join(dir, "tally_4294967295_0123456789abcdef_8x8")
	notes, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 16, MaxEntries: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer notes.Close()
	if err := notes.Pin(gone); err != nil {
		t.Fatal(err)
	}
	tallyOf(t, m)
	if files, err := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("%d files are left, want that of the map: %v %v", len(files), files, err)
	}
	other, err := m.Tally([]mapwatch.Counter{{At: 16, Bytes: 8}}, valueLayout(m))
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	for _, places := range []string{"_8x8", "_16x8"} {
		files, err := os.ReadDir(dir)
		if len(files) != 1 || !strings.HasSuffix(files[0].Name(), places) {
			t.Errorf("the files are %v (%v), want one that ends with %s", files, err, places)
		}
		exchange(t, other, 0, 0)
	}
}

// TestTallyTrial: a trial leaves no notes.
func TestTallyTrial(t *testing.T) {
	m, _ := newCountedMap(t, ebpf.Hash, 1)
	host := openHost(t)
	host.Trial = true
	tried, err := host.Open(m.Shape().Target)
	if err != nil {
		t.Fatal(err)
	}
	defer tried.Close()
	tallyOf(t, tried)
	if files, err := os.ReadDir(filepath.Join(filepath.Dir(m.Shape().Target), "mapgossip")); len(files) > 0 || err != nil {
		t.Errorf("it left %v, %v", files, err)
	}
}
