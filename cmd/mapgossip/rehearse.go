package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/advisor/rehearsal"
	"github.com/mapgossip/mapgossip/internal/config"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

func rehearseCommand() command {
	return command{name: "rehearse", run: runRehearse, more: true, flags: clientFlags}
}

// runRehearse prints what would become of the connections of another host if that died now. It fails
// unless the answer is yes.
func runRehearse(ctx context.Context, c *call) error {
	if c.flags.NArg() > 1 {
		return config.Usage(errors.New("rehearse takes one argument at most, HOST; 'mapgossip rehearse --help' says which"))
	}
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("looking for the connections of the other hosts"))
	a, err := c.agent.Rehearse(ctx, c.flags.Arg(0))
	if err == nil {
		addAudit(ctx, c.agent, &a)
	}
	stop()
	if err := show(c, a, err, func(r api.Rehearsals) { writeRehearsals(c.stdout, r.Hosts, c.palette) }); err != nil {
		return err
	}
	if len(a.Value.Hosts) == 0 || slices.ContainsFunc(a.Value.Hosts, func(r node.Rehearsal) bool { return !r.OK }) {
		return errNo
	}
	return nil
}

// addAudit gives each rehearsal a verdict, and revises it by the code of programs if the agent may not read that.
func addAudit(ctx context.Context, agent api.Client, a *api.Answer[api.Rehearsals]) {
	hosts := a.Value.Hosts
	if !slices.ContainsFunc(hosts, func(r node.Rehearsal) bool { return !r.ReadCode }) {
		return
	}
	revise(ctx, agent, hosts)
	for i := range hosts {
		hosts[i].Complete()
	}
	text, _ := json.MarshalIndent(a.Value, "", "  ") // it was JSON before
	a.JSON = append(text, '\n')
}

// revise audits the programs in this process. On another host than the agent's, the agent's questions stay.
func revise(ctx context.Context, agent api.Client, hosts []node.Rehearsal) {
	kernel, err := mapwatch.OpenHost()
	if err != nil {
		return
	}
	defer kernel.Close()
	config, errConfig := agent.Config(ctx)
	bound, errMaps := agent.Maps(ctx)
	if errConfig != nil || errMaps != nil {
		return
	}
	var configured []node.MapConfig
	for _, text := range config.Value.Maps {
		m, err := node.ParseMap(text)
		if err != nil { // the agent is of a later version
			return
		}
		m.Fields, m.Types = config.Value.MapFields[m.Target], config.Value.MapTypes[m.Target]
		m.ProfileText = config.Value.MapProfiles[m.Profile]
		configured = append(configured, m)
	}
	setup, ok := audit.OfAgent(kernel, nil, configured, bound.Value.Maps)
	if !ok || len(setup.Maps) == 0 {
		return
	}
	setup.Local = config.Value.Local
	result, err := audit.Run(ctx, setup)
	if err != nil && os.Geteuid() != 0 { // the agent knows at least as much
		return
	}
	for i, r := range hosts {
		findings := rehearsal.Compare(ctx, result, r, func(ctx context.Context, pin, name string) (node.Survey, error) {
			a, err := agent.Survey(ctx, r.Host, pin, name)
			return a.Value, err
		})
		hosts[i].Revise(findings, setup.Configs)
		hosts[i].ReadCode = result.ReadCode
	}
}

func writeRehearsals(w io.Writer, hosts []node.Rehearsal, p palette) {
	if len(hosts) == 0 {
		fmt.Fprintln(w, p.bad("no")+": this agent knows no other host: does its --join name one?")
	}
	for i, r := range hosts {
		if i > 0 && !(hosts[i-1].OK && r.OK) {
			fmt.Fprintln(w)
		}
		writeRehearsal(w, r, p)
	}
}

// writeRehearsal prints the verdict, then the obstacles with the number of connections that each would end, and then
// the questions.
func writeRehearsal(w io.Writer, r node.Rehearsal, p palette) {
	paint := p.good
	if !r.OK {
		paint = p.bad
	}
	when := fmt.Sprintf("If %s died now, ", r.Host)
	gone := r.State == "dead" || r.State == "left"
	if gone {
		when = fmt.Sprintf("%s is gone. Of what has reached this host, ", r.Host)
	}
	result := fmt.Sprintf("%d of %d %s would go on", r.GoOn, r.Total, r.Counted)
	if r.Total == 0 {
		result = "nothing would end: it has no " + strings.Replace(r.Counted, " and ", " or ", 1)
	}
	after := ""
	if r.Takeover {
		after = " after a takeover"
	}
	end := "."
	switch {
	case r.OK || r.GoOn < r.Total:
	case r.Verdict == rehearsal.No: // no obstacle knows how many connections it harms
		result, after, end = "the failover would be unsafe", "", ":"
		if gone {
			when, result = r.Host+" is gone, and ", "the failover is unsafe"
		}
	default:
		end = ", but:"
	}
	fmt.Fprintln(w, paint(r.Verdict)+": "+when+result+after+end)
	for _, o := range r.Obstacles {
		ends := "-"
		if o.Ends > 0 {
			ends = fmt.Sprint(o.Ends)
		}
		fmt.Fprintf(w, "%*s  %s\n", max(7, len(fmt.Sprint(r.Total))+2), ends, o.Text)
	}
	width := max(7, len(fmt.Sprint(r.Total))+2)
	for _, questions := range groupQuestions(r.Questions, topicOf) {
		mark := "?"
		for _, line := range questionLines(questions) {
			fmt.Fprintf(w, "%*s  %s\n", width, mark, line)
			mark = ""
		}
	}
	for _, note := range r.Notes {
		fmt.Fprintln(w, "Note: "+note+".")
	}
	writeUnnoticed(w, r)
}

// topicOf returns the map of a question, or its cause if maps that are not replicated can share that.
func topicOf(q node.Question) string {
	if q.Kind == rehearsal.KindUnshared {
		return cmp.Or(q.Cause, q.Text)
	}
	return cmp.Or(q.Map, q.Text)
}

// questionLines returns all questions of one topic as one, with each cause once.
func questionLines(questions []node.Question) (lines []string) {
	if first := questions[0]; first.Kind == rehearsal.KindUnshared {
		if len(questions) == 1 {
			return []string{first.Text}
		}
		lines = []string{"each of these maps " + first.Cause + "; if each host needs only its own elements, add it to 'local'"}
		for _, q := range questions {
			lines = append(lines, "  map "+q.Map+": '"+strings.Join(q.Settings, "' or '")+"'")
		}
		return lines
	}
	var fields []string
	for _, alike := range groupQuestions(questions, func(q node.Question) string { return cmp.Or(q.Cause, q.Text) }) {
		if alike[0].Cause == "" {
			lines = append(lines, alike[0].Text)
			continue
		}
		fields = append(fields, "  "+alike[0].Cause+":")
		for _, q := range alike {
			fields = append(fields, fmt.Sprintf("    '%s' (values: %s)", strings.Join(q.Settings, "' or '"), cmp.Or(q.Values, "none yet")))
		}
	}
	if len(fields) > 0 {
		lines = append(lines, "map "+questions[0].Map+": do these bytes mean the same on all hosts? Add one answer of each line to its fields")
	}
	return append(lines, fields...)
}

// groupQuestions returns the questions that have the same key together, in the order of their first ones.
func groupQuestions(questions []node.Question, key func(node.Question) string) (groups [][]node.Question) {
	for _, q := range questions {
		if i := slices.IndexFunc(groups, func(g []node.Question) bool { return key(g[0]) == key(q) }); i >= 0 {
			groups[i] = append(groups[i], q)
		} else {
			groups = append(groups, []node.Question{q})
		}
	}
	return groups
}
