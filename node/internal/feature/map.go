package feature

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Map is one replicated map: its options, its store and its kernel map. Features call the methods
// of State and Kernel, and only read the fields; package detect alone also sets Stage and Scans.
// The address of a Map identifies it from the hook Added to the hook Removed.
type Map struct {
	option.Parsed
	State  *reconcile.Map // State has the store, and knows what the kernel map needs.
	Kernel hostmap.Map    // Kernel is nil while there is no kernel map.
	Shape  mapwatch.Shape // Shape has the sizes of keys and values as the store has them; see also HostShape.
	Stage  Stage
	Scans  Scans
	Hooks  KeyHooks

	// Replaced means that another kernel map has taken the place of Kernel, for example under the
	// same pin, and the Node cannot switch to it yet. The Node ignores Kernel meanwhile, except for
	// one last read.
	Replaced bool

	// KeyInHostOrder is true if the code of the programs shows that byte order.
	KeyInHostOrder bool

	generation uint64 // A Lease is valid only while generation is unchanged.
}

// Stage says how far the replication of a Map has come:
//
//	from                    what happens                                          to
//	                        the target leads to no map                            Waiting
//	                        the target leads to a map                             Bound
//	Waiting                 the target leads to a map of the same layout          Bound
//	Bound                   capture has begun, and the first scan begins          Importing
//	Importing               the first scan has read the whole map                 Live
//	Importing               the first scan failed, or was interrupted             Bound
//	Live                    a reload changes the options                          Bound
//	Bound, Importing, Live  the target leads to another such map                  Bound
//	Bound, Importing, Live  the map is held back, or cannot be captured           Waiting
//	any                     the target leads to a map of another layout           Leaving
//	any                     the configuration no longer has the map               Leaving
//
// Each map that is there at the start skips Importing, and is Live before the member joins the cluster.
// restore.Opening decides whether the store or a new kernel map wins.
type Stage uint8

// These are the stages of a Map.
const (
	Waiting   Stage = iota // There is no kernel map.
	Bound                  // There is a kernel map, and its contents are unknown.
	Importing              // The first scan is reading the kernel map.
	Live                   // Changes go both ways.
	Leaving                // The Node hands the entries over to other members, and then forgets the map.
)

// Scans is what features know about the regular scans of a Map.
type Scans struct {
	// Interval is the time between two scans that suits the way in which changes are captured
	// (kernel hooks, or scans alone). Options can shorten it, see Map.ScansEvery.
	Interval time.Duration
	ReadFrom int64 // The latest complete scan began at ReadFrom, which is 0 until the first one has ended.
	// Early means that a feature has brought the latest scan forward. The advisor, which samples
	// the first scans to suggest missing options, must not count it.
	Early bool
	// Count is the number of scans of the kernel map, except its first scan and those that a
	// feature has brought forward. Count only tells whether package advisor has sampled enough
	// scans, so it stops at advisor.SampledScans+1.
	Count int
}

// ScansEvery returns the time between two regular scans. Some options need them more often than the
// capture mode does.
func (m *Map) ScansEvery() time.Duration {
	limit, _ := m.ScanLimit()
	return min(m.Scans.Interval, limit)
}

// Translation returns how keys and values are translated between host form and shared form. It
// returns nil if the map has no fields, or no kernel map.
func (m *Map) Translation() *hostmap.Translated {
	if m.Kernel == nil {
		return nil
	}
	return m.Kernel.Fields()
}

// HostShape returns the shape of the kernel map as programs see it. Without a kernel map, it
// returns Shape.
func (m *Map) HostShape() mapwatch.Shape {
	if m.Kernel == nil {
		return m.Shape
	}
	shape := m.Kernel.Shape()
	host := m.Kernel.Watched()[0].Shape()
	shape.KeyBytes = host.KeyBytes
	shape.ValueBytes = host.ValueBytes
	shape.MaxEntries = hostmap.MaxEntries(m.Kernel)
	return shape
}

// DeclaredKey returns what the keys stand for, such as addresses, according to the option key or to
// a profile (the built-in options for a known program). It ignores a declaration that does not fit
// the kernel map, because an unrelated map may have the same name as a map of a profile.
func (m *Map) DeclaredKey() keytext.Declaration {
	d := keytext.Declare(m.Key, m.ProfileKey)
	if d.Kind == "" || d.Fits(new(m.HostShape())) != nil {
		return keytext.Declaration{Reversed: m.KeyInHostOrder}
	}
	return d
}
