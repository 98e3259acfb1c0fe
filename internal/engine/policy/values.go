package policy

import (
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
)

// Fields describes the values of a map. With the zero Fields, all bytes are relevant, and each write
// is a change.
type Fields struct {
	// Normal appends the relevant bytes of a value. A kernel map may be unable to hold all that an entry
	// says, or may hold more than other members need.
	Normal engine.Filter
	// Steady is Normal without the time fields, or nil if there are none. With Options.Refresh, values that
	// differ only in those fields are the same, but the kernel map must still get the newer one.
	Steady engine.Filter
	// Later must be set if Steady is. Of the time fields in which a is later than b, it returns the latest
	// wall time, and by how much that time is ahead of b's, or 0. A nil b has no times.
	Later func(a, b []byte) (int64, time.Duration)
	// Deadline returns the wall time at which a value expires, or 0. It is nil without such a field.
	Deadline func(value []byte) int64
	// WithTimes returns a copy of a value with the time fields of another one.
	WithTimes func(value, times []byte) []byte
	// AppendLocal appends the local fields of a value, and AppendCounts its counters. AppendInserted
	// appends the local fields of the element that the agent inserts for an entry's value.
	AppendLocal, AppendCounts, AppendInserted engine.Filter
	// HasLocalBits says that a program stores relevant bits again whenever it changes local ones.
	HasLocalBits bool
	// HasInitial says that some local bytes start with the writer's, see initial.go.
	HasInitial bool
	// Names is nil unless keys or values have numbers that are valid on this host only.
	Names Names
	// Private returns how many elements the option only excludes from replication. Lookups and scans do
	// not show them. It is nil without that option.
	Private func() int
}

// Values compares contents by their Fields.
type Values struct {
	*engine.Values
	Fields

	refreshed bool // The use of an element gives it new versions (Options.Refresh).
	scratch   [2][]byte
}

// SetFields describes the values. Call it before the first event.
func (v *Values) SetFields(f Fields) {
	v.Fields = f
	v.setRefreshed(v.refreshed)
}

func (v *Values) setRefreshed(is bool) {
	v.refreshed = is
	v.Stored, v.Relevant = v.Normal, v.Normal
	if is {
		v.Relevant = v.WithoutTimes()
	}
}

// HeldFingerprint returns equal results for two contents of which Holds is true. It covers the time of
// the last packet, which Fingerprint leaves out with Options.Refresh.
func (v *Values) HeldFingerprint(c engine.Content) engine.Fingerprint {
	return v.FingerprintBy(v.Normal, c)
}

// Timeless returns a fingerprint of a content's relevant bytes, apart from its time fields.
func (v *Values) Timeless(c engine.Content) engine.Fingerprint {
	return v.FingerprintBy(v.WithoutTimes(), c)
}

// Hash returns a fingerprint of some fields of a value. It returns 0 if these are all zeros, or if an
// argument is nil.
func (v *Values) Hash(fields engine.Filter, value []byte) engine.Fingerprint {
	if fields == nil || value == nil {
		return 0
	}
	selected := v.Reduce(fields, engine.Element(value), 0)
	if IsZeros(selected) {
		return 0
	}
	return v.FingerprintBy(nil, engine.Element(selected))
}

// IsZeros reports whether all bytes are zero.
func IsZeros(value []byte) bool {
	return !slices.ContainsFunc(value, func(b byte) bool { return b != 0 })
}

// WithoutTimes returns the filter for the relevant bytes of a value without its times.
func (v *Values) WithoutTimes() engine.Filter {
	if v.Steady != nil {
		return v.Steady
	}
	return v.Normal
}

// Reduce returns the bytes of a content that a filter selects. They lie in the scratch buffer 0 or 1.
func (v *Values) Reduce(f engine.Filter, c engine.Content, scratch int) []byte {
	if f == nil || !c.Present {
		return c.Value
	}
	v.scratch[scratch] = f(v.scratch[scratch][:0], c.Value)
	return v.scratch[scratch]
}

// Latest returns the latest wall time in the time fields of a value, or 0 if it has none.
func (v *Values) Latest(value []byte) int64 {
	if v.Later == nil {
		return 0
	}
	at, _ := v.Later(value, nil)
	return at
}

// Lead returns by how much the latest time field of a is later than the same field of b, or 0.
func (v *Values) Lead(a, b []byte) time.Duration {
	if v.Later == nil {
		return 0
	}
	_, by := v.Later(a, b)
	return by
}

// DiffersOnlyInTimes reports whether two values are equal apart from their time fields, and neither
// is all zeros.
func (v *Values) DiffersOnlyInTimes(a, b engine.Content) bool {
	haveTimes := v.Steady != nil && !v.IsZero(a) && !v.IsZero(b)
	return haveTimes && v.EqualBy(v.Steady, a, b)
}

// IsZero reports whether a content is absent, or all its relevant bytes are zero.
func (v *Values) IsZero(c engine.Content) bool {
	return !c.Present || IsZeros(v.Reduce(v.Relevant, c, 0))
}

// count returns how many of the contents have the fingerprint f.
func (v *Values) count(contents []engine.Content, f engine.Fingerprint) (n int) {
	for _, c := range contents {
		if v.Fingerprint(c) == f {
			n++
		}
	}
	return n
}

// Untimed reports whether Options.Refresh is set and the values have no time fields. Packets then
// change only an element's local fields. The store lacks those fields, so each scan must remember
// them for comparison in the next scan.
func (v *Values) Untimed() bool { return v.refreshed && v.Steady == nil }
