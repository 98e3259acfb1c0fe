package host

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/node/option"
)

const (
	// The process can stall between two clock readings. So the offset between the clocks is
	// measured up to clockReadings times, until a measurement takes at most clockReading, and the
	// quickest measurement is used.
	clockReadings = 5
	clockReading  = 10 * time.Microsecond
	// A change of more than clocksApart in the offset between wall clock and monotonic clock is a
	// clock jump. Each jump causes work for all members, so smaller changes are ignored. NTP
	// changes the rate of both clocks alike.
	clocksApart = time.Second
	// MaxEarlier is how many clock jumps a View remembers.
	MaxEarlier = 50
	// ReadAgain limits how often the agent reloads the network interfaces or a lookup table because
	// an element has an interface index or row number that the agent does not know. Between reloads
	// the number stays unknown, and the next scan corrects that.
	ReadAgain = 100 * time.Millisecond
)

// View holds the host facts that translation currently uses. It is safe for concurrent use, except
// that only the event loop may call FollowClocks, Earlier, ForgetEarlier, Save and Resume.
type View struct {
	read      func(jiffies bool) (option.HostFacts, error)
	monotonic func() (time.Duration, error)
	now       func() time.Time
	host      atomic.Pointer[schema.Host]
	moved     atomic.Bool
	earlier   []*schema.Host

	mu     sync.Mutex
	readAt time.Time // when the interfaces were last read
}

// NewView returns a View of the facts that read returns, or of this host if read is nil. now is the
// wall clock.
func NewView(read func(jiffies bool) (option.HostFacts, error), now func() time.Time) *View {
	if read == nil {
		return &View{read: Read, now: now, monotonic: func() (time.Duration, error) { return Monotonic(), nil }}
	}
	return &View{read: read, now: now, monotonic: func() (time.Duration, error) {
		f, err := read(false)
		return f.Monotonic, err
	}}
}

// Host returns the current facts, or nil before Begin. The caller must not change them.
func (v *View) Host() *schema.Host { return v.host.Load() }

// Now returns the host's wall clock.
func (v *View) Now() time.Time { return v.now() }

// Monotonic returns the host's monotonic clock.
func (v *View) Monotonic() (time.Duration, error) { return v.monotonic() }

// Moved reports whether a network interface has changed its index while translation still uses the
// old one. TakeMoved switches to the new index.
func (v *View) Moved() bool { return v.moved.Load() }

// Earlier returns the facts that applied before each clock jump, oldest first.
func (v *View) Earlier() []*schema.Host { return v.earlier }

// ForgetEarlier discards the facts from before past clock jumps. Call it once no element holds a
// time from before a jump.
func (v *View) ForgetEarlier() { v.earlier = nil }

// booted returns the wall time at which the monotonic clock was 0. The result is too late by at
// most took.
func (v *View) booted() (booted int64, took time.Duration, err error) {
	took = math.MaxInt64
	for range clockReadings {
		before, err := v.monotonic()
		if err != nil {
			return 0, 0, err
		}
		wall := v.now()
		after, err := v.monotonic()
		if err != nil {
			return 0, 0, err
		}
		if after-before < took {
			took = after - before
			booted = wall.Add(-before).UnixNano()
		}
		if took <= clockReading {
			break
		}
	}
	return booted, took, nil
}

// FollowClocks detects a jump between wall clock and monotonic clock, which happens when the host was
// suspended, a virtual machine was paused or restored, or the clock was set. After a jump, it adopts
// the new offset and returns the previous facts; otherwise it returns nil. The caller must then call
// reconcile.Map.ClocksMoved for all maps with time fields, in the same iteration of the event loop.
func (v *View) FollowClocks() (was *schema.Host) {
	v.mu.Lock()
	defer v.mu.Unlock()
	was = v.host.Load()
	if was == nil {
		return nil
	}
	booted, took, err := v.booted()
	if err != nil || time.Duration(booted-was.Booted).Abs() <= clocksApart+took {
		return nil
	}
	next := *was
	next.Booted = booted
	v.host.Store(&next)
	v.earlier = append(v.earlier, was)
	v.earlier = v.earlier[max(0, len(v.earlier)-MaxEarlier):]
	return was
}

// Begin reads the host's facts for the first time. If jiffies is true, it also measures the kernel's
// jiffies counter. A later call does nothing, unless it is the first to request the jiffies.
func (v *View) Begin(jiffies bool) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	host := v.host.Load()
	if host != nil && (host.Hz != 0 || !jiffies) {
		return nil
	}
	f, err := v.read(jiffies)
	if err != nil {
		return err
	}
	next := &schema.Host{}
	if host != nil {
		*next = *host
	} else {
		next.Booted, _, err = v.booted()
		if err != nil {
			return err
		}
	}
	next.Hz = f.Hz
	if f.Hz != 0 {
		next.Jiffies = f.Jiffies - uint64(f.Monotonic.Seconds()*float64(f.Hz))
	}
	next.Interfaces, _ = next.Interfaces.Update(f.Interfaces, f.SecondNames)
	next.HardwareAddresses = ethernet(f)
	v.host.Store(next)
	v.readAt = v.now()
	return nil
}

// ReadInterfaces reloads the network interfaces. Call it only after Begin. The View keeps the old list
// if the read fails. If an interface has a new index, the View keeps the old list until TakeMoved.
func (v *View) ReadInterfaces() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.readAt = v.now()
	f, err := v.read(false)
	if err != nil {
		return
	}
	next := *v.host.Load()
	known, moved := next.Interfaces.Update(f.Interfaces, f.SecondNames)
	if moved {
		v.moved.Store(true)
		return
	}
	next.Interfaces = known
	next.HardwareAddresses = ethernet(f)
	v.host.Store(&next)
}

// HardwareAddresses reads the hardware address of each interface.
func (v *View) HardwareAddresses() (map[string][]byte, error) {
	f, err := v.read(false)
	return f.HardwareAddresses, err
}

// ReadUnknown reloads the network interfaces, unless they were read within ReadAgain. Call it when
// an element has an interface index that the View does not know.
func (v *View) ReadUnknown() {
	v.mu.Lock()
	since := v.now().Sub(v.readAt)
	v.mu.Unlock()
	if since < 0 || since >= ReadAgain {
		v.ReadInterfaces()
	}
}

// TakeMoved adopts changed interface indexes, and reports whether there were any. The caller must then
// call hostmap.Move for all maps with interface fields, in the same iteration of the event loop.
func (v *View) TakeMoved() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.moved.Load() {
		return false
	}
	f, err := v.read(false)
	if err != nil {
		return false // The next tick tries again.
	}
	next := *v.host.Load()
	next.Interfaces, _ = next.Interfaces.Update(f.Interfaces, f.SecondNames)
	v.host.Store(&next)
	v.moved.Store(false)
	return true
}

// Saved holds the host facts that are stored in the state directory. They are valid until the host
// reboots.
type Saved struct {
	Boot       string         `json:"boot"`
	Booted     int64          `json:"booted"`            // the wall time (ns since 1970) at which the monotonic clock was 0
	Interfaces map[string]int `json:"interfaces"`        // indexes by name, including removed interfaces
	Second     map[string]int `json:"second,omitempty"`  // indexes by alternative name (altname), including removed names
	Earlier    []int64        `json:"earlier,omitempty"` // the value of Booted before each clock jump, oldest first
	Hz         int            `json:"hz,omitempty"`
	Jiffies    uint64         `json:"jiffies,omitempty"` // the jiffies counter when the monotonic clock was 0
}

// Save returns the facts to restore after a restart of the agent, or nil before Begin. boot is the
// kernel's boot ID.
func (v *View) Save(boot string) *Saved {
	host := v.host.Load()
	if host == nil {
		return nil
	}
	saved := &Saved{Boot: boot, Booted: host.Booted, Hz: host.Hz, Jiffies: host.Jiffies}
	saved.Interfaces, saved.Second = host.Interfaces.Indexes()
	for _, was := range v.earlier {
		saved.Earlier = append(saved.Earlier, was.Booted)
	}
	return saved
}

// Resume restores the facts that a previous agent process saved. Call it after Begin. If an
// interface has a new index by now, the old index applies until TakeMoved.
func (v *View) Resume(saved Saved) {
	v.mu.Lock()
	defer v.mu.Unlock()
	next := *v.host.Load()
	known, _ := schema.Interfaces{}.Update(saved.Interfaces, saved.Second)
	if present, moved := known.Update(next.Interfaces.Indexes()); moved {
		v.moved.Store(true)
	} else {
		known = present
	}
	next.Booted = saved.Booted
	next.Interfaces = known
	if next.Hz == saved.Hz { // A new measurement can differ by one jiffy, so keep the saved one.
		next.Jiffies = saved.Jiffies
	}
	v.host.Store(&next)
	for _, booted := range saved.Earlier {
		was := next
		was.Booted = booted
		v.earlier = append(v.earlier, &was)
	}
}
