//go:build linux

package ways

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Outcome says what becomes of a change.
type Outcome string

const (
	// Captured: a hook saw it, and the other member has it at once.
	Captured Outcome = "captured"
	// Triggered: a hook saw that something changed and requested a scan, which
	// found the change.
	Triggered Outcome = "captured, by the scan that it triggers"
	// Scanned: no hook saw it, and the next scan found it.
	Scanned Outcome = "found by scan"
	// Evicted: no hook saw the delete. A scan takes a key that is missing in an
	// LRU map for evicted, which concerns only this host.
	Evicted Outcome = "taken for an eviction"
	// Refused: the kernel or mapgossip does not allow it.
	Refused Outcome = "refused"
	// Filled: the new map was filled from the cluster.
	Filled Outcome = "filled"
	// Kept: the map is gone. The other members keep its content, and the status
	// reports it.
	Kept Outcome = "kept by the others"
	// Unknown: a fault. Reason says what happened.
	Unknown Outcome = "unknown"
)

// Cell is the result of one way to change a map of one type.
type Cell struct {
	Type    string  `json:"type"`              // Type.Name, or the kernel's name of a type that is refused
	Way     string  `json:"way"`               // Way.Name; empty for a type that is refused
	Preempt string  `json:"preempt,omitempty"` // the kernel's preemption, if it makes a difference
	Outcome Outcome `json:"outcome"`
	Reason  string  `json:"reason,omitempty"`
	TookMS  int64   `json:"took_ms,omitempty"` // from the end of the way until the other member had the change
}

// Report has the results of one kernel.
type Report struct {
	Series        string   `json:"series"`            // as passed to command kernels: 6.12, or 6.12-arm64
	Release       string   `json:"release"`           // as uname -r prints it
	Preempt       []string `json:"preempt,omitempty"` // all kinds that were tried; empty: the kernel offers no choice
	SlowestScanMS int64    `json:"slowest_scan_ms"`   // longest time until a scan each second found a change
	Measured      string   `json:"measured"`          // the commit that gave the cells of all types
	Sampled       string   `json:"sampled,omitempty"` // the latest commit that has passed 'make kernels'
	Cells         []Cell   `json:"cells"`
}

// label returns the first two numbers of the kernel's version, and the
// architecture if it is not amd64.
func (r Report) label() string {
	parts := strings.SplitN(r.Release, ".", 3)
	label := strings.Join(parts[:min(len(parts), 2)], ".")
	if strings.HasSuffix(r.Release, "-arm64") {
		label += " (arm64)"
	}
	return label
}

// text returns the outcome and the reason.
func (c Cell) text() string {
	if c.Reason == "" {
		return string(c.Outcome)
	}
	return string(c.Outcome) + ": " + c.Reason
}

// NewReport makes a report from the cells of each kind of preemption, in that
// order. Equal results become one cell. It leaves out times, which differ from
// run to run, except for the longest time of a scan.
func NewReport(series, release string, preempt []string, cells [][]Cell) Report {
	r := Report{Series: series, Release: release, Preempt: preempt}
	for i, run := range cells {
		for _, c := range run {
			if c.Outcome == Scanned {
				r.SlowestScanMS = max(r.SlowestScanMS, c.TookMS)
			}
			c.TookMS = 0
			same := 0
			for _, other := range cells {
				if slices.ContainsFunc(other, func(o Cell) bool { return o.Type == c.Type && o.Way == c.Way && o.text() == c.text() }) {
					same++
				}
			}
			switch {
			case same < len(cells):
				c.Preempt = preempt[i]
			case i > 0:
				continue
			}
			r.Cells = append(r.Cells, c)
		}
	}
	slices.SortStableFunc(r.Cells, func(a, b Cell) int {
		return cmp.Or(cmp.Compare(order(a), order(b)), strings.Compare(a.Preempt, b.Preempt))
	})
	return r
}

// Only returns the report as a run with only these kinds of preemption would have made it.
func (r Report) Only(preempt []string) Report {
	if len(preempt) == 0 {
		return r
	}
	runs := make([][]Cell, len(preempt))
	for i, kind := range preempt {
		for _, c := range r.Cells {
			if c.Preempt == "" || c.Preempt == kind {
				c.Preempt = ""
				runs[i] = append(runs[i], c)
			}
		}
	}
	r.Preempt, r.Cells = preempt, NewReport(r.Series, r.Release, preempt, runs).Cells
	return r
}

// ReadCells reads the output of command ways.
func ReadCells(r io.Reader) ([]Cell, error) {
	var cells []Cell
	for d := json.NewDecoder(r); ; {
		var c Cell
		switch err := d.Decode(&c); {
		case err == io.EOF:
			return cells, nil
		case err != nil:
			return cells, fmt.Errorf("read cell %d: %w", len(cells)+1, err)
		case cmp.Or(c.Type, c.Way) == "" || c.Outcome == "":
			return cells, fmt.Errorf("read cell %d: no type or no outcome", len(cells)+1)
		}
		cells = append(cells, c)
	}
}

// Unknowns returns the cells with faults.
func Unknowns(cells []Cell) (unknown []Cell) {
	for _, c := range cells {
		if c.Outcome == Unknown {
			unknown = append(unknown, c)
		}
	}
	return unknown
}

// Compare lists how got differs from want, one line for each cell: other
// outcomes, other reasons, missing and new cells. Times may differ.
func Compare(want, got []Cell) (differences []string) {
	type place struct{ mapType, way, preempt string }
	name := func(p place) string {
		return strings.TrimSpace(fmt.Sprintf("%s, %s %s", p.mapType, cmp.Or(p.way, "opened"), p.preempt))
	}
	had := make(map[place]Cell)
	for _, c := range want {
		had[place{c.Type, c.Way, c.Preempt}] = c
	}
	for _, c := range got {
		p := place{c.Type, c.Way, c.Preempt}
		switch w, ok := had[p]; {
		case !ok:
			differences = append(differences, fmt.Sprintf("%s: new, %s", name(p), c.text()))
		case w.text() != c.text():
			differences = append(differences, fmt.Sprintf("%s: was %s; is %s", name(p), w.text(), c.text()))
		}
		delete(had, p)
	}
	for _, c := range want {
		p := place{c.Type, c.Way, c.Preempt}
		if _, left := had[p]; left {
			differences = append(differences, fmt.Sprintf("%s: was %s; is missing", name(p), c.text()))
		}
	}
	return differences
}
