package host

import (
	"maps"
	"os/exec"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/node/option"
	"github.com/mapgossip/mapgossip/test/need"
)

// Container runtimes hide /proc/timer_list, so Read must obtain the jiffies without that file.
func TestJiffiesInContainer(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	type result struct {
		option.HostFacts
		err error
	}
	done := make(chan result, 1)
	go func() {
		runtime.LockOSThread() // The thread stays locked, so that it exits with the goroutine.
		var r result
		for _, step := range []func() error{
			func() error { return unix.Unshare(unix.CLONE_FS | unix.CLONE_NEWNS) },
			func() error { return unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "") },
			func() error { return unix.Mount("/dev/null", "/proc/timer_list", "", unix.MS_BIND, "") },
			func() (err error) { r.HostFacts, err = Read(true); return err },
		} {
			if r.err = step(); r.err != nil {
				break
			}
		}
		done <- r
	}()
	r := <-done
	if r.err != nil {
		t.Fatal(r.err)
	}
	// At boot, Linux sets jiffies to five minutes before the lower 32 bits wrap (INITIAL_JIFFIES).
	if began := int64(r.Jiffies) - 1<<32 + 300*int64(r.Hz); r.Hz == 0 || began < 0 || float64(began) > r.Monotonic.Seconds()*float64(r.Hz)+1 {
		t.Errorf("%+v, so the host had counted %d jiffies", r.HostFacts, began)
	}
}

// TestSecondNames gives an interface two alternative names in a private network namespace, and reads them back.
func TestSecondNames(t *testing.T) {
	need.Root(t)
	need.Programs(t, "ip")
	type result struct {
		option.HostFacts
		said []byte
		err  error
	}
	done := make(chan result, 1)
	go func() {
		runtime.LockOSThread() // The thread stays locked, so that it exits with the goroutine.
		var r result
		if r.err = unix.Unshare(unix.CLONE_NEWNET); r.err == nil {
			if r.said, r.err = exec.Command("ip", "link", "property", "add", "dev", "lo", "altname", "wan0", "altname", "a-name-of-22-characters").CombinedOutput(); r.err == nil {
				r.HostFacts, r.err = Read(false)
			}
		}
		done <- r
	}()
	r := <-done
	if r.err != nil {
		t.Fatalf("%v %s", r.err, r.said)
	}
	if want := (map[string]int{"lo": 1}); !maps.Equal(r.Interfaces, want) {
		t.Errorf("interfaces %v, want %v", r.Interfaces, want)
	}
	if want := (map[string]int{"wan0": 1, "a-name-of-22-characters": 1}); !maps.Equal(r.SecondNames, want) {
		t.Errorf("second names %v, want %v", r.SecondNames, want)
	}
}

// A process that stalls between two clock readings must not mistake the stall for a clock jump.
func TestSlowClockReading(t *testing.T) {
	var uptime time.Duration
	booted := time.Unix(1_700_000_000, 0)
	pause := func() time.Duration { uptime += 3 * time.Second; return uptime }
	v := &View{monotonic: func() (time.Duration, error) { return pause(), nil }, now: func() time.Time { return booted.Add(pause()) }}
	v.host.Store(&schema.Host{Booted: booted.UnixNano()})
	if was := v.FollowClocks(); was != nil {
		t.Errorf("moved by %v", time.Duration(v.host.Load().Booted-was.Booted))
	}
	booted = booted.Add(time.Hour)
	if v.FollowClocks() == nil {
		t.Error("the host was suspended for an hour, and that is not seen")
	}
}
