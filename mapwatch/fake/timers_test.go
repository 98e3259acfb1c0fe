package fake_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestTimers: an element goes when it has been idle, whatever uses it until then, and one that
// was written anew stays.
func TestTimers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := fake.NewKernel(nil)
		defer k.Close()
		m := k.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/flows", KeyBytes: 1, ValueBytes: 1, MaxEntries: 4})
		opened, err := k.Open("/sys/fs/bpf/flows")
		if err != nil {
			t.Fatal(err)
		}
		timers, err := opened.Timers(time.Minute, layout.Layout{})
		if err != nil {
			t.Fatal(err)
		}
		idle, changed, restarted, written := []byte{1}, []byte{2}, []byte{3}, []byte{4}
		all := [][]byte{idle, changed, restarted, written}
		for _, key := range all {
			if err := m.Write(key, []byte{1}, 0); err != nil {
				t.Fatal(err)
			}
		}
		if err := m.StartTimer(idle, time.Minute, false); !errors.Is(err, fake.ErrInvalid) {
			t.Errorf("an element without a timer: %v", err)
		}
		if err := timers.Start(all); err != nil {
			t.Fatal(err)
		}
		time.Sleep(40 * time.Second)
		if err := errors.Join(m.Poke(changed, []byte{2}), m.StartTimer(restarted, time.Minute, false), m.Write(written, []byte{2}, 0)); err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{"\x02\x03\x04", "\x02\x04", "\x04", "\x04"} {
			time.Sleep(30 * time.Second)
			synctest.Wait()
			left := ""
			for _, key := range all {
				if _, there := m.Get(key); there {
					left += string(key)
				}
			}
			if left != want {
				t.Errorf("%q are left, want %q", left, want)
			}
		}
	})
}
