package detect

import (
	"context"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/alarm"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Config is what a Scanner needs of the Node, besides a feature.Host.
type Config struct {
	Capture       Capture
	FixedInterval bool // The operator has set the interval of scans.
	// MaxClockSkew is how far the members' clocks may differ. It is the tolerance in deciding
	// whether a received key is new enough for rereads.
	MaxClockSkew time.Duration
	Time         func() time.Time // Time reads the wall clock, for the status.

	SyncClocks func() // Call SyncClocks before Host.Wall, because someone may have set the wall clock.
	// LookUp looks up the unsettled keys that are due in the kernel maps of the given maps. A key
	// is unsettled while its value is uncertain.
	LookUp   func(...*feature.Map)
	Imported func(context.Context, *feature.Map) // Imported runs when the first scan of a kernel map has ended.
	// Counting runs when a scan of a live map with counters begins.
	Counting func(*feature.Map, feature.CountingScan) feature.CountHooks
	// SaveState saves the agent's state. It runs after the first scan that follows a takeover. From
	// then on a missing element means that a program has deleted it, which the next run must know.
	SaveState func()
}

// Capture is what a Scanner knows about the records of the kernel hooks.
type Capture interface {
	// Mode returns how the changes of a map are captured, or "" if they are not.
	Mode(*feature.Map) mapwatch.Mode
	// ScansByDefault reports whether scans are a map's only capture, and the operator has not set
	// their interval.
	ScansByDefault(*feature.Map) bool
	// Barrier asks the kernel hooks to deliver all records up to this moment, so that Watermark
	// advances even if there are none.
	Barrier()
	// Watermark returns the boot time before which all records have arrived.
	Watermark() int64
	// Reached reports whether all records from before a boot time have arrived.
	Reached(at int64) bool
	// Reopening reports whether the hooks are being attached anew.
	Reopening() bool
	// Backlog reports whether records wait for the event loop.
	Backlog() bool
}

// Scanner runs all readers of the kernel maps. Only the event loop may call its methods, unless a
// method says that it blocks.
type Scanner struct {
	Config
	host   feature.Host
	on     *feature.Hooks
	maps   []*Map // maps are in the order of Host.Maps.
	byView map[*feature.Map]*Map
	budget budget
}

// NewScanner returns a Scanner without maps. Its scans serve the features that have subscribed to on.
func NewScanner(host feature.Host, on *feature.Hooks, c Config) *Scanner {
	return &Scanner{Config: c, host: host, on: on, byView: make(map[*feature.Map]*Map), budget: budget{turns: make(chan struct{}, maxReaders)}}
}

// Subscribe adds the readers that work between two regular scans.
func (sc *Scanner) Subscribe(on *feature.Hooks) {
	on.Reloaded.Add(func(context.Context) {
		for _, m := range sc.maps {
			m.reconfigured = true
		}
	})
	on.Maintain.Add(sc.reportLateness)
	rereads := &rereads{host: sc.host, sc: sc, ofMap: make(map[*feature.Map]*recentKeys)}
	rereads.Subscribe(on)
	(&quickScans{host: sc.host, sc: sc, rereads: rereads, running: make(map[*Map]*quickScanner)}).Subscribe(on)
}

// Add begins to track a new map.
func (sc *Scanner) Add(view *feature.Map) *Map {
	m := &Map{Map: view}
	sc.maps = append(sc.maps, m)
	sc.byView[view] = m
	sc.budget.addMaps(1)
	return m
}

// Remove forgets a map. Its running scans end by themselves, because the map has lost its kernel map.
func (sc *Scanner) Remove(m *Map) {
	sc.maps = slices.DeleteFunc(sc.maps, func(other *Map) bool { return other == m })
	delete(sc.byView, m.Map)
	sc.budget.addMaps(-1)
}

// Watermark returns the boot time before which the agent has seen every insert into a map.
func (sc *Scanner) Watermark(view *feature.Map) int64 {
	if m := sc.byView[view]; sc.Capture.Mode(view) == mapwatch.ModeScan || m.Recovering() {
		return view.Scans.ReadFrom
	}
	return sc.Capture.Watermark()
}

// goWithAlarm runs work in the background, and returns the alarm that it passes to work. That alarm
// is closed when work or the event loop ends.
func (sc *Scanner) goWithAlarm(work func(alarm.Alarm)) alarm.Alarm {
	a := sc.host.NewAlarm()
	ended := make(chan struct{})
	sc.host.Loop.Go(func() {
		defer close(ended)
		work(a)
	})
	sc.host.Loop.Go(func() {
		defer a.Close()
		select {
		case <-ended:
		case <-sc.host.Loop.Done():
		}
	})
	return a
}

// withKernel returns the maps that have a kernel map.
func (sc *Scanner) withKernel() []*Map {
	return slices.DeleteFunc(slices.Clone(sc.maps), func(m *Map) bool { return m.Kernel == nil })
}
