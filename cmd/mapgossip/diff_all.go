package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// mapDiff is the result for one map and one other member. The JSON names are a contract.
type mapDiff struct {
	Map    string `json:"map"`
	Member string `json:"member"`
	Equal  bool   `json:"equal"`
	Keys   int    `json:"keys"`  // that differ
	Error  string `json:"error"` // why the comparison is missing or incomplete
}

// diffAll compares one map, or all maps if only is empty, with all members. It fails if a comparison does, or if there
// is nothing to compare with.
func diffAll(ctx context.Context, c *call, only string) error {
	all, err := compareAll(ctx, c, only)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return errors.New("nothing to compare with: no other member has a map of this host; 'mapgossip status' lists the members")
	}
	t, differ, failed := table{c.heading("MAP", "MEMBER", "RESULT")}, 0, 0
	for _, x := range all {
		result := c.good("equal")
		switch {
		case x.Error != "":
			failed++
			result = c.doubt("cannot tell: " + api.Printable(x.Error))
		case x.Keys > 0:
			differ++
			result = c.bad(keysDiffer(int64(x.Keys)))
		}
		t = append(t, []string{api.Printable(x.Map), api.Printable(x.Member), result})
		if c.format == "json" {
			if err := json.NewEncoder(c.stdout).Encode(x); err != nil {
				return err
			}
		}
	}
	if c.format != "json" {
		t.write(c.stdout, "")
		if differ > 0 {
			fmt.Fprintln(c.stdout, "\n'mapgossip diff MAP MEMBER' lists the keys")
		}
	}
	switch {
	case failed > 0:
		return fmt.Errorf("%d of %s failed: 'mapgossip status' says what to do", failed, api.Count(len(all), "comparison"))
	case differ > 0 && c.text("exit-code") == "true":
		return errNo
	}
	return nil
}

// compareAll leaves out members that left for good, and maps that the option members keeps from a host.
func compareAll(ctx context.Context, c *call, only string) (all []mapDiff, err error) {
	defer progress(c.stderr, onTerminal(c.stderr), elapsed("comparing with all members"))()
	if only != "" {
		if _, err := c.agent.Map(ctx, only); err != nil {
			return nil, err
		}
	}
	status, err := c.agent.Status(ctx)
	if err != nil {
		return nil, err
	}
	views, err := c.agent.Views(ctx)
	if err != nil {
		return nil, err
	}
	var names, missingHere, alone []string
	for _, m := range status.Value.Maps {
		names = append(names, m.Name)
	}
	for _, m := range status.Value.Members {
		if m.Self {
			missingHere, alone = m.Lacks, m.Alone
		}
	}
	names = append(names, without(missingHere, names)...)
	for _, name := range names {
		for _, m := range status.Value.Members {
			if m.Self || m.State == "left" && !m.Absent || only != "" && name != only {
				continue
			}
			x := mapDiff{Map: name, Member: m.Node}
			switch view := viewOf(views.Value.Members, m); {
			case view.Error != "":
				x.Error = view.Error
			case slices.Contains(alone, name):
				x.Error = "no other member has a map of this name"
			case slices.Contains(m.Lacks, name):
				x.Error = "the map is missing on " + m.Node + ", or has another layout"
			case !slices.ContainsFunc(view.Maps, func(v node.MapView) bool { return v.Name == name }):
				continue
			case slices.Contains(missingHere, name):
				x.Error = "the map is missing on this host, or has another layout"
			default:
				x.count(ctx, c.agent)
			}
			all = append(all, x)
		}
	}
	return all, context.Cause(ctx)
}

// viewOf returns the view of a member, or one with an error if the agent did not query that member.
func viewOf(views []node.View, m node.Member) node.View {
	if i := slices.IndexFunc(views, func(v node.View) bool { return !v.Self && v.Node == m.Node }); i >= 0 {
		return views[i]
	}
	return node.View{Error: m.Node + " " + cmp.Or(map[string]string{"dead": "is dead", "left": "has stopped"}[m.State], "did not answer")}
}

// count runs the comparison.
func (x *mapDiff) count(ctx context.Context, agent api.Client) {
	for _, err := range agent.Diff(ctx, x.Map, x.Member) {
		if err != nil {
			x.Error = err.Error()
			return
		}
		x.Keys++
	}
	x.Equal = x.Keys == 0
}

func keysDiffer(n int64) string {
	if n == 1 {
		return "1 key differs"
	}
	return fmt.Sprintf("%d keys differ", n)
}
