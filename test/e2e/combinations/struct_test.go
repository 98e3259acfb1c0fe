//go:build e2e

package combinations

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

// This file has the last chapters, in which the loaders of all hosts install the grown struct. A
// control plays none of them: it must have failed before, and not because its map converts.

// beforeChange gives the cell an element with a field and a sum.
func (r *run) beforeChange() {
	p := place{a, true}
	if !r.want[a].present {
		r.sum = r.sumAfterInsert(p)
		r.writeNew(p, r.now())
		r.await("an insert", r.judge)
	}
	// A new connection would keep an element that the new map lacks.
	if !r.isKept() && !r.warnings[hiddenIdleness] {
		r.use(p, r.now())
	}
	r.setState(p)
}

// sumAfterInsert returns what is left of an absent element's counter once a program has inserted the
// element. A per-CPU array keeps the counts on the other CPUs, on any of which the agent may have added.
func (r *run) sumAfterInsert(p place) uint64 {
	if r.percpu != "sum" || !r.isArray() {
		return 0
	}
	values, err := r.read(p.host)
	r.must(err)
	values[r.slot(p)] = nil
	return r.total(values)
}

// changeStruct gives each host an empty map with the grown struct.
func (r *run) changeStruct() {
	r.layout = r.grownLayout()
	if !r.converts() {
		r.entry = element{}
		r.sum = 0
	}
	for h := range r.hosts {
		r.replace(h)
	}
}

// awaitChange waits until the agents have converted the element, or saved it. It asks no agent,
// because that would hold up the maps of the other cells.
func (r *run) awaitChange() {
	r.await("a changed struct", r.judge)
	for _, h := range r.hosts {
		if h.runs() && !r.converts() {
			r.await("a struct that does not convert", func() error {
				_, err := os.Stat(r.dumpOf(h))
				return err
			})
		}
	}
}

func (r *run) dumpOf(h *host) string {
	return filepath.Join(h.Disk, "state", "unconverted-"+r.name+".json")
}

// afterChange demands that the new maps replicate, and that each agent says what has become of the old ones.
func (r *run) afterChange() {
	r.await("a changed struct", r.judge)
	for _, h := range r.hosts {
		if h.runs() {
			r.await("a changed struct", func() error { return r.judgeStatus(h) })
			r.takeOver(h.id)
		}
	}
	r.setState(place{a, true})
}

func (r *run) judgeStatus(h *host) error {
	s, err := h.recentStatus()
	if err != nil {
		return err
	}
	var own status.Findings
	for _, f := range s.Findings {
		if f.Map == r.name {
			own = append(own, f)
		}
	}
	ready, _ := own.Verdict(status.NotReady)
	goesOn, _ := own.Verdict(status.BlocksRollout)
	fit, _ := finding.DemandFor([]string{r.name}).MetBy(s)
	unconverted := strings.Join(own.OfCode(status.CodeUnconverted).Lines(), "\n")
	switch {
	case !ready:
		err = errors.New("it is not ready")
	case !fit && r.option != takeover: // A host may be on standby.
		err = errors.New("it is unfit")
	case goesOn != (r.converts() || r.holdsConnections()):
		err = fmt.Errorf("a roll-out may go on: %t, want %t", goesOn, !goesOn)
	case r.converts() && unconverted != "":
		err = errors.New("it has not converted its entries")
	case !r.converts() && !strings.Contains(unconverted, r.dumpOf(h)):
		err = errors.New("no finding names its dump")
	default:
		return nil
	}
	return fmt.Errorf("host %s: %w: %q", h.Name, err, own.Lines())
}
