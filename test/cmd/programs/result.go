package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Verdicts of a run, beside "no" and "cannot tell".
const (
	yes     = "yes"
	refused = "refused" // by the agent, so there was no rehearsal
)

// control is the name of the run without agents.
const control = "without mapgossip"

// trial says which run to make.
type trial struct {
	program string
	variant
	setup
	answering bool   // the questions of rehearse are answered before the failover
	restarted bool   // config has the answers of an earlier run, and the maps are new
	removed   string // the line that config lacks
}

func (t trial) String() string {
	text := t.program + ", " + t.name
	if t.answering {
		text += ", answered"
	}
	if t.restarted {
		text += ", started with the answers"
	}
	if t.removed != "" {
		text += ", without " + t.removed
	}
	return text
}

// unchanged reports whether the run is one with the unchanged output of suggest.
func (t trial) unchanged() bool { return t.name != control && t.first() }

// first reports whether the run uses the initial configuration, without added answers or removed lines.
func (t trial) first() bool { return !t.answering && !t.restarted && t.removed == "" }

// outcome is what replay prints: see its types outcome and report.
type outcome struct {
	Of, On, New, After int
	Faults, Broken     []string
}

// goOn returns how many connections have worked on both hosts, each time that they were used.
func (o outcome) goOn() int { return min(o.On, o.After, o.Of-len(o.Broken)) }

// result is how a run went. Its config has the answers.
type result struct {
	trial
	outcome
	verdict string // the last one before the failover
	answers int    // lines of configuration
	err     error  // the run could not be made, or the agents refused an answer

	disagreement error // the rehearsals before the failover differ
}

func (r result) kept() bool { return r.err == nil && r.goOn() == r.Of }

func (r result) summary() string {
	if r.err != nil {
		return "failed: " + strings.ReplaceAll(r.err.Error(), "\n", " ")
	}
	text := fmt.Sprintf("%d of %d go on, %d ended on the active host, %d new ones work; verdict %q, %d answers", r.goOn(), r.Of, len(r.Broken), r.New, r.verdict, r.answers)
	if r.disagreement != nil {
		text += "; " + r.disagreement.Error()
	}
	return text
}

// figures are the totals of all runs.
type figures struct {
	runs, yes, lost, wrongYes int // all runs with agents
	removed, removedLost      int // runs with a removed line
	unchanged, working        int // runs with the unchanged output of suggest; those that kept all connections
	atOnce, answered          int // working ones that got yes; that got it at once or after answers
	answers                   []int
}

// answeredRun returns the run that followed r with answers, or r.
func answeredRun(results []result, r result) result {
	for _, o := range results {
		if o.answering && o.program == r.program && o.name == r.name {
			return o
		}
	}
	return r
}

func count(results []result) (f figures) {
	add := func(n *int, is bool) {
		if is {
			*n++
		}
	}
	for _, r := range results {
		if r.name == control || r.err != nil {
			continue
		}
		f.runs++
		add(&f.yes, r.verdict == yes)
		add(&f.lost, !r.kept())
		add(&f.wrongYes, r.verdict == yes && !r.kept())
		add(&f.removed, r.removed != "")
		add(&f.removedLost, r.removed != "" && !r.kept())
		add(&f.unchanged, r.unchanged())
		if !r.unchanged() || !r.kept() {
			continue
		}
		f.working++
		add(&f.atOnce, r.verdict == yes)
		if last := answeredRun(results, r); last.err == nil && last.verdict == yes {
			f.answered++
			if last.answering {
				f.answers = append(f.answers, last.answers)
			}
		}
	}
	slices.Sort(f.answers)
	return f
}

// cell returns how many connections went on with the unchanged output of suggest, and when rehearse
// said yes.
func cell(results []result, program, variant string) string {
	i := slices.IndexFunc(results, func(r result) bool {
		return r.program == program && r.name == variant && r.first()
	})
	if i < 0 {
		return ""
	}
	r := results[i]
	last := answeredRun(results, r)
	text := fmt.Sprintf("%d, %s", r.goOn(), r.verdict)
	switch {
	case r.err != nil:
		return "failed"
	case variant == control:
		return fmt.Sprint(r.goOn())
	case r.verdict == yes:
		text += " at once"
	case last.err != nil:
		text += "; failed with answers"
	case last.answers == 1:
		text += fmt.Sprintf("; %d, %s after 1 answer", last.goOn(), last.verdict)
	case last.answering:
		text += fmt.Sprintf("; %d, %s after %d answers", last.goOn(), last.verdict, last.answers)
	}
	if r.disagreement != nil || last.disagreement != nil {
		text += "; rehearsals disagree"
	}
	return text
}

// summarize prints the tables. It returns the runs that failed, whose rehearsals disagree, or that
// got a wrong yes.
func summarize(w io.Writer, programs []string, variants []variant, results []result) (faults error) {
	columns := []string{control}
	for _, v := range variants {
		columns = append(columns, v.name)
	}
	fmt.Fprintf(w, "| program | %s |\n|%s\n", strings.Join(columns, " | "), strings.Repeat(" --- |", 1+len(columns)))
	for _, program := range programs {
		fmt.Fprintf(w, "| %s |", program)
		for _, column := range columns {
			fmt.Fprintf(w, " %s |", cell(results, program, column))
		}
		fmt.Fprintln(w)
	}
	f := count(results)
	fmt.Fprintf(w, "\n%d runs, of which %d lost connections and %d got yes. %d had a line removed, of which %d lost connections.\n\n", f.runs, f.lost, f.yes, f.removed, f.removedLost)
	fmt.Fprintf(w, "| | runs |\n| --- | --- |\n| rehearse says yes, and connections are lost | %d of %d |\n", f.wrongYes, f.runs)
	fmt.Fprintf(w, "| a working configuration gets yes at once | %d of %d |\n", f.atOnce, f.working)
	fmt.Fprintf(w, "| a working configuration gets yes after its questions are answered | %d of %d", f.answered, f.working)
	if n := len(f.answers); n > 0 {
		fmt.Fprintf(w, "; where any were needed, %d answers in the median and %d at most", f.answers[n/2], f.answers[n-1])
	}
	fmt.Fprintf(w, " |\n| the unchanged output of suggest keeps all connections | %d of %d |\n", f.working, f.unchanged)
	for _, r := range results {
		if r.err != nil || r.disagreement != nil || r.verdict == yes && !r.kept() {
			faults = errors.Join(faults, fmt.Errorf("%v: %s", r.trial, r.summary()))
		}
	}
	return faults
}
