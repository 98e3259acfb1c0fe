package advisor

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Other profiles know a map by its name. bpftrace's users choose the names, and its count() and its
// max() have maps of the same shape. So this profile applies only if the code proves a counter.

const (
	bpftraceProfile = "bpftrace"
	scriptPrefix    = "AT_" // scriptPrefix stands for the @ in the name of a map.

	// noSum says why the profile does not apply to a map, in words that follow "because".
	noSum = "its programs are not seen to only add to it, as bpftrace's count(), sum(), avg(), stats(), hist() and lhist() do"
	// noSumRemedy is the remedy for noSum.
	noSumRemedy = "hosts cannot add up min(), max() or a sum() that subtracts, so share another map of the script. " +
		"If the script is only starting, wait"
)

// IsOfScript reports whether c has the profile bpftrace, and the kernel map with this name is one of
// a script's. Those that the user has not chosen stay on their host.
func IsOfScript(c option.Parsed, name string) bool {
	return c.Profile == bpftraceProfile && strings.HasPrefix(name, scriptPrefix)
}

// AddsSigned reports whether the counters of c may get negative numbers, although they are declared as
// rising. The code of sum() does not show the sign of its argument.
func AddsSigned(c option.Parsed) bool { return c.Profile == bpftraceProfile }

// isAggregation reports whether a map looks like one of bpftrace's aggregations, such as count(). Since
// bpftrace 0.22, avg() has its sum and its count in one value.
func isAggregation(shape mapwatch.Shape) bool {
	return strings.HasPrefix(shape.Name, scriptPrefix) && shape.IsPerCPU() && (shape.ValueBytes == 8 || shape.ValueBytes == 16)
}

// provesSum reports whether the proofs show that the value of a map is all counters that only rise.
func provesSum(w *sample.Watched, proofs []Proof) bool {
	bytes := 0
	for _, p := range ofNature(proofs, sample.IsCounter) {
		if p.field(w).Up {
			bytes += p.Bytes
		}
	}
	return bytes == w.Value.Bytes
}

// isSum reports whether an agent would replicate the map with the profile bpftrace.
func (o *observation) isSum() bool {
	if o.samples == nil || !isAggregation(o.shape) {
		return false
	}
	proofs := prove(o.samples, o.shape)
	hasHostKey := slices.ContainsFunc(proofs, func(p Proof) bool { return p.Key })
	return provesSum(o.samples, proofs) && !hasHostKey
}
