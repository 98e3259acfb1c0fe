package main

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
)

// ratios are the lines of a benchmark's table that have a ratio, in the table's order.
type ratios []*line

// line is one line of the table, with its ratio from each run.
type line struct {
	what, goal string
	values     []float64 // values are sorted.
}

// columnGap separates the columns of the table. Single spaces occur inside a column.
var columnGap = regexp.MustCompile(`  +`)

// add adds the ratios from the table of one run. Its columns are: what, result, yardstick, ratio,
// goal and verdict.
func (r *ratios) add(table string) {
	above := "" // An indented line belongs to the line above, and its own name can occur under several of those.
	for text := range strings.Lines(table) {
		cells := columnGap.Split(strings.TrimSpace(text), -1)
		if len(cells) < 6 {
			continue
		}
		what := cells[0]
		if strings.HasPrefix(text, " ") {
			what = above + ": " + what
		} else {
			above = what
		}
		value, err := strconv.ParseFloat(cells[len(cells)-3], 64)
		if err != nil { // The heading, and a line without a yardstick, have no number there.
			continue
		}
		l := r.find(what)
		if l == nil {
			l = &line{what: what, goal: cells[len(cells)-2]}
			*r = append(*r, l)
		}
		l.values = append(l.values, value)
		slices.Sort(l.values)
	}
}

// find returns the line with that first column, or nil.
func (r ratios) find(what string) *line {
	if i := slices.IndexFunc(r, func(l *line) bool { return l.what == what }); i >= 0 {
		return r[i]
	}
	return nil
}

func (l *line) least() float64 { return l.values[0] }
func (l *line) most() float64  { return l.values[len(l.values)-1] }

func (l *line) median() float64 {
	n := len(l.values)
	return (l.values[(n-1)/2] + l.values[n/2]) / 2
}

// String returns the median and the spread, or "-" for a nil line.
func (l *line) String() string {
	if l == nil {
		return "-"
	}
	return fmt.Sprintf("%.2f (%.2f to %.2f)", l.median(), l.least(), l.most())
}

// change says how the ratio differs from that of the base. It claims a difference only if the two
// spreads do not overlap.
func change(base, this *line) string {
	switch {
	case base == nil || this == nil:
		return "not in both trees"
	case this.least() > base.most():
		return fmt.Sprintf("HIGHER by %.0f %%", 100*(this.median()/base.median()-1))
	case this.most() < base.least():
		return fmt.Sprintf("LOWER by %.0f %%", 100*(1-this.median()/base.median()))
	}
	return "within the spread"
}

// writeComparison writes a line for each ratio that either tree has.
func writeComparison(out io.Writer, base, this *tree) error {
	all := slices.Clone(this.ratios)
	for _, l := range base.ratios {
		if this.ratios.find(l.what) == nil {
			all = append(all, l)
		}
	}
	if len(all) == 0 {
		return errors.New("the chosen rows have no ratio: 'go run ./test/cmd/bench -list' names the rows")
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintf(w, "ratio to the yardstick: median (spread)\t%s\t%s\tchange\tgoal\n", base.name, this.name)
	for _, l := range all {
		was, is := base.ratios.find(l.what), this.ratios.find(l.what)
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", l.what, was, is, change(was, is), l.goal)
	}
	return w.Flush()
}
