package advisor

import (
	"context"
	"net"
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Subject is a map whose programs an agent analyzes. It is a copy, so the map may be closed meanwhile.
type Subject struct {
	Config option.Parsed
	IDs    []uint32 // IDs has the kernel maps by which programs can name the map.

	shape      mapwatch.Shape
	key, value layout.Layout
}

// NewSubject returns the Subject of a configured map.
func NewSubject(c option.Parsed, m TypedMap, ids []uint32) Subject {
	s := Subject{Config: c, IDs: slices.Clone(ids), shape: m.Shape()}
	s.key, s.value = m.Layouts()
	return s
}

func (s Subject) Shape() mapwatch.Shape               { return s.shape }
func (s Subject) Layouts() (key, value layout.Layout) { return s.key, s.value }

// Users returns the IDs of the programs whose code bears on the map.
func (s Subject) Users(programs []mapwatch.Program) (ids []uint32) {
	for _, p := range mapwatch.ProgramsNear(programs, s.IDs) {
		ids = append(ids, p.ID)
	}
	return ids
}

// Analysis is what the present programs of one Subject prove.
type Analysis struct {
	Programs  []uint32 // Programs has the result of Subject.Users.
	Proofs    []Proof
	Access    policy.Access // Access is not valid after an error.
	HostOrder bool          // HostOrder is true if programs reverse 4 bytes of a packet to make the key.
	Err       error         // Err says why the programs could not be read.
}

// Analyze returns an Analysis for each subject. It blocks for up to a second for each program that
// the kernel has not analyzed before.
func Analyze(ctx context.Context, kernel mapwatch.Kernel, subjects []Subject) []Analysis {
	results := make([]Analysis, len(subjects))
	if len(subjects) == 0 {
		return results
	}
	programs, err := kernel.Programs()
	for i, s := range subjects {
		a := &results[i]
		a.Programs = s.Users(programs)
		a.Err = err
		a.Access = policy.AccessReads
		if len(a.Programs) == 0 {
			continue
		}
		var uses []code.Use
		uses, a.Err = kernel.Uses(ctx, s.IDs)
		uses = slices.DeleteFunc(slices.Clone(uses), func(u code.Use) bool { return !slices.Contains(s.IDs, u.Map) })
		a.Access = accessOf(uses)
		a.HostOrder = sample.Does(uses, code.InHostOrder)
		a.Proofs = Prove(s, s.Config.Types, uses)
	}
	return results
}

// HasOpenKeyOrder reports whether only the code can tell in which byte order a map wants addresses.
func HasOpenKeyOrder(c option.Parsed, shape mapwatch.Shape) bool {
	return c.Key == "" && c.Profile == "" && shape.KeyBytes == net.IPv4len && !shape.IsArray()
}

// accessOf returns the most that the uses of one map do to it.
func accessOf(uses []code.Use) policy.Access {
	stores := func(u code.Use) bool { return !u.Key && (u.Does.Writes() || u.Does == code.StoresUnknown) }
	switch {
	case sample.Inserts(uses):
		return policy.AccessInserts
	case slices.ContainsFunc(uses, stores):
		return policy.AccessStores
	}
	return policy.AccessReads
}
