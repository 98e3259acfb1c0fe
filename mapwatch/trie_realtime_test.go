//go:build linux && realtime

package mapwatch_test

import "testing"

// TestTrieScanBesideAnOverwrite: while a key is overwritten, the kernel's walk
// sometimes skips the keys after it (see scanTrie). A scan almost never does. The
// test compares two rates of a race, so it needs two idle cores.
func TestTrieScanBesideAnOverwrite(t *testing.T) {
	const mostRounds, walks, enough = 30_000, 10, 200 // on busy cores the kernel misses few
	m, raw := newTrie(t)
	left, right := ipv4(32, 0), ipv4(32, 128)
	value := []byte{1, 2, 3, 4}
	for _, key := range [][]byte{left, right} {
		if err := raw.Put(key, value); err != nil {
			t.Fatal(err)
		}
	}
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			default:
			}
			if err := raw.Put(left, value); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	rounds, missedByKernel, missed := 0, 0, 0
	next := make([]byte, len(left))
	for ; rounds < mostRounds && missedByKernel < enough; rounds++ {
		for range walks {
			if err := raw.NextKey(left, &next); err != nil {
				missedByKernel++
			}
		}
		total := 0
		if err := m.Scan(t.Context(), func(_, _ []byte, n int) error { total += n; return nil }); err != nil {
			t.Fatal(err)
		}
		if total != 2 {
			missed++
		}
		if _, err := m.Lookup(right); err != nil {
			t.Fatal(err)
		}
	}
	close(stop)
	<-stopped
	t.Logf("of %d steps of the kernel %d missed a key, of %d scans %d", rounds*walks, missedByKernel, rounds, missed)
	if missed > 2+missedByKernel/walks/4 { // by chance, the kernel fails twice in a row
		t.Error("a scan misses keys nearly as often as a step of the kernel")
	}
}
