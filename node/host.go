package node

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/node/schema"
)

// HostFacts is what programs on a host see of it. Fields of maps are translated by it.
type HostFacts = host.Facts

var thisHost, readMonotonic = host.Read, host.Monotonic

// hostView has the facts of this host that fields are translated by. It is safe for
// concurrent use.
type hostView struct {
	read      func(jiffies bool) (HostFacts, error)
	monotonic func() (time.Duration, error) // a quicker way to HostFacts.Monotonic; may be nil
	now       func() time.Time
	host      atomic.Pointer[schema.Host]
	moved     atomic.Bool // an interface has another index by now, so what maps have of it is outdated

	// What counted before the clocks moved, while elements may have times from then; at most
	// mostEarlier. Only the owner uses these.
	earlier  []*schema.Host
	missedAt int64 // boot: until then, this host may have missed something of others, see owner.writeMoved

	mu     sync.Mutex
	readAt time.Time // when the interfaces were last read; guarded by mu
}

const (
	// The process can stand still between two readings of clocks. So of several, the one counts that
	// took the least time, or the first that took no more than clockReading.
	clockReadings = 5
	clockReading  = 10 * time.Microsecond
	// By more than clocksApart, the clocks have moved against each other. Each such move makes work
	// for all members, so smaller ones are left alone. NTP makes both clocks faster or slower.
	clocksApart = time.Second
	// If the clocks move more often than this in a row, the first times are forgotten. Should the agent
	// restart then, elements that have them count as changed by a program.
	mostEarlier = 50
)

// booted returns the wall time at which the monotonic clock was 0. It may have been earlier, by took at
// most.
func (v *hostView) booted() (booted int64, took time.Duration, err error) {
	monotonic := v.monotonic
	if monotonic == nil {
		monotonic = func() (time.Duration, error) { f, err := v.read(false); return f.Monotonic, err }
	}
	took = math.MaxInt64
	for range clockReadings {
		before, err := monotonic()
		if err != nil {
			return 0, 0, err
		}
		wall := v.now()
		after, err := monotonic()
		if err != nil {
			return 0, 0, err
		}
		if after-before < took {
			took, booted = after-before, wall.Add(-before).UnixNano()
		}
		if took <= clockReading {
			break
		}
	}
	return booted, took, nil
}

// follow compares wall clock and monotonic clock. They move against each other when the host was
// suspended, when a virtual machine was paused or restored, and when the clock was set. Then follow
// takes the new offset and returns what counted before; else nil. The caller must call
// reconcile.Map.ClocksMoved for all maps with times, in the same turn of the owner.
func (v *hostView) follow() (was *schema.Host) {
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
	return was
}

// interfacesAgain is how long an unknown interface index must wait until the interfaces are
// read again. Until then, it counts as unknown; the next scan corrects that.
const interfacesAgain = 100 * time.Millisecond

// begin reads the facts for the first time. Later calls only add the jiffies if they are
// wanted by now.
func (v *hostView) begin(jiffies bool) error {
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
	} else if next.Booted, _, err = v.booted(); err != nil {
		return err
	}
	if next.Hz = f.Hz; f.Hz != 0 {
		next.Jiffies = f.Jiffies - uint64(f.Monotonic.Seconds()*float64(f.Hz))
	}
	next.Interfaces, _ = next.Interfaces.Update(f.Interfaces, f.SecondNames)
	v.host.Store(next)
	v.readAt = v.now()
	return nil
}

// readInterfaces reads the interfaces again. If that fails, the known ones count. If an
// interface moved, the known ones count until the owner calls takeMoved.
func (v *hostView) readInterfaces() {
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
	v.host.Store(&next)
}

// readUnknown is readInterfaces because of an index without a name, unless they were read a
// moment ago.
func (v *hostView) readUnknown() {
	v.mu.Lock()
	since := v.now().Sub(v.readAt)
	v.mu.Unlock()
	if since < 0 || since >= interfacesAgain {
		v.readInterfaces()
	}
}

// takeMoved makes the new indexes of interfaces count, if any moved. The caller must fill
// all maps with interface fields again, in the same turn of the owner.
func (v *hostView) takeMoved() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.moved.Load() {
		return false
	}
	f, err := v.read(false)
	if err != nil {
		return false // the next tick tries again
	}
	next := *v.host.Load()
	next.Interfaces, _ = next.Interfaces.Update(f.Interfaces, f.SecondNames)
	v.host.Store(&next)
	v.moved.Store(false)
	return true
}

// savedHost is what the state directory has of the host, for the same run of the kernel.
type savedHost struct {
	Boot       string         `json:"boot"`
	Booted     int64          `json:"booted"`            // schema.Host.Booted
	Interfaces map[string]int `json:"interfaces"`        // also those that are gone
	Second     map[string]int `json:"second,omitempty"`  // their second names, likewise
	Earlier    []int64        `json:"earlier,omitempty"` // Booted of hostView.earlier
	Hz         int            `json:"hz,omitempty"`
	Jiffies    uint64         `json:"jiffies,omitempty"` // schema.Host.Jiffies
}

// save returns what the next run must know.
func (v *hostView) save(boot string) *savedHost {
	host := v.host.Load()
	if host == nil {
		return nil
	}
	saved := &savedHost{Boot: boot, Booted: host.Booted, Hz: host.Hz, Jiffies: host.Jiffies}
	saved.Interfaces, saved.Second = host.Interfaces.Indexes()
	for _, was := range v.earlier {
		saved.Earlier = append(saved.Earlier, was.Booted)
	}
	return saved
}

// resume goes on with what an earlier agent knew, so that what it wrote means the same. It
// reports whether an interface has moved since.
func (v *hostView) resume(saved savedHost) (moved bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	next := *v.host.Load()
	known, _ := schema.Interfaces{}.Update(saved.Interfaces, saved.Second)
	known, moved = known.Update(next.Interfaces.Indexes())
	next.Booted, next.Interfaces = saved.Booted, known
	if next.Hz == saved.Hz { // another measurement can differ by one
		next.Jiffies = saved.Jiffies
	}
	v.host.Store(&next)
	for _, booted := range saved.Earlier {
		was := next
		was.Booted = booted
		v.earlier = append(v.earlier, &was)
	}
	return moved
}
