//go:build linux

package ways

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// seen is the result of one cell on one kernel.
type seen struct {
	kernel string // "6.1", or "6.1 with preempt=full" if that makes a difference
	Cell
}

// table has all results.
type table struct {
	reports []Report
	rows    map[string][]seen // by way
	notes   []string
}

// Markdown returns the generated part of Page: what happens to each change, and
// why some types are refused. matrix is the link to the file with every cell.
func Markdown(reports []Report, matrix string) string {
	t := newTable(reports)
	var b strings.Builder
	fmt.Fprintf(&b, "This table holds for %s. ", t.kernels())
	fmt.Fprintf(&b, "`make test-kernels` generates it: it boots each kernel, makes every change to one member's map, and looks at another member's map. [KERNELS.md](%s) has the results by kernel.\n\n", matrix)
	b.WriteString("| change |")
	for _, c := range columns() {
		fmt.Fprintf(&b, " %s |", c.title)
	}
	b.WriteString("\n|" + strings.Repeat(" --- |", len(columns())+1) + "\n")
	for _, w := range rows() {
		fmt.Fprintf(&b, "| %s |", w.Title)
		for _, c := range columns() {
			fmt.Fprintf(&b, " %s |", t.summary(c, w))
		}
		b.WriteString("\n")
	}
	b.WriteString("\n")
	for i, note := range t.notes {
		fmt.Fprintf(&b, "%d. %s\n", i+1, note)
	}
	fmt.Fprintf(&b, "\n%s\n\n%s", t.legend(), t.refused())
	return b.String()
}

// Matrix returns the file with every cell. It has a table for each type, with
// one column for all kernels with equal results.
func Matrix(reports []Report) string {
	t := newTable(reports)
	var b strings.Builder
	b.WriteString("# Every way to change a map, on every kernel\n\n")
	fmt.Fprintf(&b, "`make test-kernels` generates this file; [docs/contributing/kernel-matrix.md](../../docs/contributing/kernel-matrix.md) has the summary. It holds for %s.\n\n%s\n", t.kernels(), t.legend())
	for _, mapType := range Types() {
		cells := t.cellsOf(mapType)
		var groups [][]string // kernels with equal results
		for _, k := range slices.SortedFunc(maps.Keys(cells), compareKernels) {
			i := slices.IndexFunc(groups, func(g []string) bool { return maps.Equal(cells[g[0]], cells[k]) })
			if i < 0 {
				groups = append(groups, []string{k})
			} else {
				groups[i] = append(groups[i], k)
			}
		}
		if groups == nil {
			continue
		}
		fmt.Fprintf(&b, "\n## %s\n\n| change |", strings.TrimSuffix(mapType.Column+", "+mapType.Form, ", "))
		for _, g := range groups {
			fmt.Fprintf(&b, " %s |", strings.Join(g, ", "))
		}
		b.WriteString("\n|" + strings.Repeat(" --- |", len(groups)+1) + "\n")
		for _, w := range rows() {
			fmt.Fprintf(&b, "| %s |", w.Title)
			for _, g := range groups {
				fmt.Fprintf(&b, " %s |", cells[g[0]][w.Name])
			}
			b.WriteString("\n")
		}
	}
	fmt.Fprintf(&b, "\n## Refused\n\n%s", t.refused())
	return b.String()
}

func newTable(reports []Report) *table {
	t := &table{reports: slices.Clone(reports), rows: make(map[string][]seen)}
	slices.SortFunc(t.reports, func(a, b Report) int { return compareKernels(a.label(), b.label()) })
	for _, r := range t.reports {
		for _, c := range r.Cells {
			kernel := r.label()
			if c.Preempt != "" {
				kernel += " with preempt=" + c.Preempt
			}
			t.rows[c.Way] = append(t.rows[c.Way], seen{kernel, c})
		}
	}
	return t
}

// compareKernels compares versions by their numbers.
func compareKernels(a, b string) int {
	var x, y [2]int
	fmt.Sscanf(a, "%d.%d", &x[0], &x[1])
	fmt.Sscanf(b, "%d.%d", &y[0], &y[1])
	return cmp.Or(slices.Compare(x[:], y[:]), strings.Compare(a, b))
}

// cellsOf returns the texts of one type, by kernel and way.
func (t *table) cellsOf(mapType Type) map[string]map[string]string {
	cells := make(map[string]map[string]string)
	for way, row := range t.rows {
		for _, s := range row {
			if s.Type != mapType.Name {
				continue
			}
			if cells[s.kernel] == nil {
				cells[s.kernel] = make(map[string]string)
			}
			cells[s.kernel][way] = s.text()
		}
	}
	return cells
}

// kernels returns a list of the kernels for use in a sentence.
func (t *table) kernels() string {
	var names []string
	for _, r := range t.reports {
		name := "Linux " + r.label()
		if len(r.Preempt) > 0 {
			name += " (preempt=" + strings.Join(r.Preempt, " and ") + ")"
		}
		names = append(names, name)
	}
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + " and " + names[len(names)-1]
}

// note returns the number of a footnote with that text, and adds it if it is
// new.
func (t *table) note(text string) int {
	i := slices.Index(t.notes, text)
	if i < 0 {
		i = len(t.notes)
		t.notes = append(t.notes, text)
	}
	return i + 1
}

// summary returns the most frequent result of a way for a column, with notes on
// the others.
func (t *table) summary(c column, w Way) string {
	var all []seen
	count := make(map[Outcome]int)
	for _, s := range t.rows[w.Name] {
		if c.has(s.Type) {
			all = append(all, s)
			count[s.Outcome]++
		}
	}
	if len(all) == 0 {
		return "?"
	}
	usual := all[0].Outcome
	for _, s := range all { // the first one if several are equally frequent
		if count[s.Outcome] > count[usual] {
			usual = s.Outcome
		}
	}
	var numbers []string
	done := make(map[string]bool)
	add := func(text string) {
		if number := fmt.Sprint(t.note(text)); !slices.Contains(numbers, number) {
			numbers = append(numbers, number)
		}
	}
	for _, s := range all {
		text := s.text()
		if text == string(usual) || done[text] {
			continue
		}
		done[text] = true
		where := c.where(all, func(o seen) bool { return o.text() == text })
		switch {
		case s.Outcome != usual:
			add(upper(where) + ": " + text)
		case where == "":
			add(upper(s.Reason))
		case count[usual] == len(all):
			add(upper(where) + ": " + s.Reason)
		default:
			add(upper(s.Reason))
		}
	}
	if len(numbers) == 0 {
		return string(usual)
	}
	return string(usual) + " <sup>" + strings.Join(numbers, ", ") + "</sup>"
}

func upper(s string) string {
	if s == "" {
		return s
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

// legend explains the words in the cells.
func (t *table) legend() string {
	slowest := int64(0)
	for _, r := range t.reports {
		slowest = max(slowest, r.SlowestScanMS)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "- **%s**: a hook sees the change, and the agent sends it at once.\n", Captured)
	fmt.Fprintf(&b, "- **%s**: a hook sees that something changed, and the agent starts a scan.\n", Triggered)
	fmt.Fprintf(&b, "- **%s**: no hook reports the change, and a scan finds it. In the emulated hosts, with `--scan-interval 1s`, the slowest such change took %.1f s.\n", Scanned, float64(slowest)/1000)
	if t.has(Evicted) {
		fmt.Fprintf(&b, "- **%s**: without hooks, a scan cannot tell a delete from an eviction. It assumes an eviction, which stays local.\n", Evicted)
	}
	fmt.Fprintf(&b, "- **%s**: the kernel does not allow the change. Nothing changes on any host.\n", Refused)
	fmt.Fprintf(&b, "- **%s**: the agent binds the new map, writes what the cluster holds into it, and watches it from then on.\n", Filled)
	fmt.Fprintf(&b, "- **%s**: the other members keep their entries. `status` reports that the target leads to no map.", Kept)
	return b.String()
}

func (t *table) has(o Outcome) bool {
	for _, row := range t.rows {
		if slices.ContainsFunc(row, func(s seen) bool { return s.Outcome == o }) {
			return true
		}
	}
	return false
}

// refused lists the refused types by reason.
func (t *table) refused() string {
	kernels := make(map[string]map[string][]string) // by reason and type
	var reasons, types []string
	for _, s := range t.rows[""] {
		if kernels[s.Reason] == nil {
			kernels[s.Reason] = make(map[string][]string)
			reasons = append(reasons, s.Reason)
		}
		kernels[s.Reason][s.Type] = append(kernels[s.Reason][s.Type], s.kernel)
		if !slices.Contains(types, s.Type) {
			types = append(types, s.Type)
		}
	}
	var b strings.Builder
	b.WriteString("| refused types | because |\n| --- | --- |\n")
	for _, reason := range reasons {
		var names []string
		for _, mapType := range types {
			if len(kernels[reason][mapType]) > 0 {
				names = append(names, "`"+mapType+"`")
			}
		}
		fmt.Fprintf(&b, "| %s | %s |\n", strings.Join(names, ", "), reason)
	}
	return b.String()
}

// column of the table in Page: types with mostly equal results.
type column struct {
	title string
	types []Type
}

func columns() (all []column) {
	for _, t := range Types() {
		if len(all) == 0 || all[len(all)-1].title != t.Column {
			all = append(all, column{title: t.Column})
		}
		last := &all[len(all)-1]
		last.types = append(last.types, t)
	}
	return all
}

func (c column) has(name string) bool {
	return slices.ContainsFunc(c.types, func(t Type) bool { return t.Name == name })
}

// where says for which types and kernels something is true, or returns "" if it
// is true for all.
func (c column) where(all []seen, holds func(seen) bool) string {
	var phrases []string           // "on Linux 6.1" or "", without duplicates
	forms := map[string][]string{} // form of the types, by phrase
	complete := true               // all types are included
	for _, t := range c.types {
		total := 0
		var kernels []string
		for _, s := range all {
			if s.Type == t.Name {
				total++
				if holds(s) {
					kernels = append(kernels, s.kernel)
				}
			}
		}
		if len(kernels) == 0 {
			complete = complete && total == 0
			continue
		}
		on := ""
		if len(kernels) < total {
			on = "on Linux " + strings.Join(kernels, ", ")
		}
		if forms[on] == nil {
			phrases = append(phrases, on)
		}
		forms[on] = append(forms[on], t.Form)
	}
	if complete && len(phrases) == 1 {
		return phrases[0]
	}
	for i, on := range phrases {
		phrases[i] = strings.TrimSpace(strings.Join(forms[on], ", ") + " " + on)
	}
	return strings.Join(phrases, "; ")
}
