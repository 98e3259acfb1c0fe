package disk

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/state"
	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// slowFS is a state.FS with a single file whose reads are slow.
type slowFS struct {
	state.FS
	state.Reader
	delay time.Duration
}

func (s slowFS) OpenReader(string) (state.Reader, error) { return s, nil }

func (s slowFS) ReadAt(p []byte, _ int64) (int, error) {
	time.Sleep(s.delay)
	return len(p), nil
}

func TestOnlyALongReadIsAStall(t *testing.T) {
	for delay, want := range map[time.Duration]error{openWait / 2: nil, 2 * openWait: errStalled} {
		synctest.Test(t, func(t *testing.T) {
			var calls sync.WaitGroup
			defer calls.Wait()
			got := attempt(&calls, slowFS{delay: delay}, func(files state.FS) result {
				r, err := state.OpenReader(files, "1.journal")
				for i := 0; i < 5 && err == nil; i++ {
					_, err = r.ReadAt(nil, 0)
					time.Sleep(2 * openWait) // Decoding may take any time.
				}
				return result{err: err}
			})
			if !errors.Is(got.err, want) {
				t.Errorf("reads of %v: error %v, want %v", delay, got.err, want)
			}
		})
	}
}
