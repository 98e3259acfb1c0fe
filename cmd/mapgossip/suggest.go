package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// How long suggest watches without --for. For several maps it also reads the programs, which takes up to half a second of
// CPU time: with that, a shorter run would take more than 5 % of a core.
const (
	watchOneMap = 10 * time.Second
	watchMaps   = 30 * time.Second
)

// suggestion is what suggest found out. The JSON names are a contract.
type suggestion struct {
	Target   string            `json:"target"`
	Name     string            `json:"name"` // in the kernel
	Elements int               `json:"elements"`
	Changes  int               `json:"changes"`
	PerCPU   node.PerCPU       `json:"percpu"` // the option of that name; empty: it is no per-CPU map
	Fields   []suggestedField  `json:"fields"`
	Options  map[string]string `json:"options"`
	Doubts   []string          `json:"doubts"` // what could not be told, and what to do

	proposal advisor.Proposal
}

type suggestedField struct {
	Name   string `json:"name"`
	Bytes  string `json:"bytes,omitempty"` // the same, for an agent that cannot read the map's types; empty: Name has the bytes
	Kind   string `json:"kind"`            // with unit and condition, as in the configuration file
	Sure   bool   `json:"sure"`
	Reason string `json:"reason"`
}

// suggestedFields returns the fields of some advice. The result is not nil.
func suggestedFields(a sample.Advice) []suggestedField {
	fields := []suggestedField{}
	for _, f := range a.Fields {
		fields = append(fields, suggestedField{f.Name, f.Bytes, f.String(), f.Sure, f.Reason})
	}
	return fields
}

// confidence begins the comment above a field.
func (f suggestedField) confidence() string {
	if f.Sure {
		return "sure"
	}
	return "likely; look it up in the program"
}

// printJSON writes an indented answer to stdout.
func (c *call) printJSON(answer any) error {
	encoder := json.NewEncoder(c.stdout)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	return encoder.Encode(answer)
}

func runSuggest(ctx context.Context, c *call) error {
	if c.NArg() == 0 && c.text("program") == "" {
		return usage(errors.New("suggest takes the TARGET of a map, several of them, or --program; 'mapgossip suggest --help' says which"))
	}
	kernel, err := mapwatch.OpenHost()
	if err != nil {
		return err
	}
	defer kernel.Close()
	targets := c.Args()
	if program := c.text("program"); program != "" {
		uses, err := kernel.MapsOf(program)
		if err != nil {
			return err
		}
		slices.Sort(uses) // their numbers differ from host to host
		targets = append(targets, uses...)
	}
	return suggest(ctx, c, kernel, targets)
}

// suggest watches maps of this host. For one map, it prints the fields that it needs; for several, all
// that the agent must know to share them.
func suggest(ctx context.Context, c *call, kernel mapwatch.Kernel, targets []string) error {
	duration, apply := c.duration("for", 0), node.Apply(c.oneOf("apply", string(node.ApplyNow), string(node.ApplyTakeover)))
	if err := errors.Join(c.faults...); err != nil {
		return usage(err)
	}
	target := targets[0]
	if len(targets) > 1 || c.text("program") != "" || apply == node.ApplyTakeover || strings.HasSuffix(target, "/") || strings.ContainsAny(target, "*?[") {
		return suggestMaps(ctx, c, kernel, targets, cmp.Or(duration, watchMaps), apply)
	}
	duration = cmp.Or(duration, watchOneMap)
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("watching "+target))
	shape, watched, err := advisor.Sample(ctx, kernel, target, c.text("types"), duration)
	stop()
	if err != nil {
		return err
	}
	s := suggestionOf(target, shape, watched)
	if c.format == "json" {
		return c.printJSON(s)
	}
	s.print(c)
	return nil
}

func suggestionOf(target string, shape mapwatch.Shape, w *sample.Watched) suggestion {
	p := advisor.ProposeOne(target, shape, w)
	s := suggestion{Target: target, Name: shape.Name, PerCPU: p.PerCPU, Fields: suggestedFields(p.Advice), Options: make(map[string]string),
		Doubts: append(append([]string{}, p.Advice.Doubts...), p.Questions...), proposal: p}
	for _, o := range optionsOf(p) {
		s.Options[o.name] = o.value
	}
	s.Elements, s.Changes = w.Len()
	switch {
	case s.Elements < sample.FewElements:
		s.Doubts = append(s.Doubts, fmt.Sprintf("%s cannot prove anything: try again when the program has more", api.Count(s.Elements, "element")))
	case s.Changes == 0:
		s.Doubts = append(s.Doubts, "nothing changed, so counters and most times look like any other number: try again under traffic, or for longer (--for 1m)")
	}
	if !w.Value.Layout.Known() {
		s.Doubts = append(s.Doubts, "the types of the map are not known, so fields are named by their bytes: --types FILE takes them from the object file that it was loaded from")
	}
	return s
}

// print writes a part of a configuration file to stdout, and the doubts to stderr.
func (s suggestion) print(c *call) {
	fmt.Fprintf(c.stdout, "# %s and %s of them seen\n", api.Count(s.Elements, "element"), api.Count(s.Changes, "change"))
	if len(s.Fields) == 0 {
		fmt.Fprintf(c.stdout, "# no byte was seen to mean anything else on another host: no fields\n")
	}
	if s.proposal.Unconfirmed {
		fmt.Fprintf(c.stdout, "# not shared: %s\n%s", s.proposal.Why, commented(s.section()))
	} else if len(s.Fields) > 0 || len(s.Options) > 0 {
		fmt.Fprint(c.stdout, s.section())
	}
	for _, doubt := range s.Doubts {
		fmt.Fprintf(c.stderr, "mapgossip: %s\n", doubt)
	}
}

// section returns the section maps of a configuration file.
func (s suggestion) section() string {
	var b strings.Builder
	fmt.Fprintf(&b, "maps:\n  - target: %s\n", s.Target)
	if !strings.HasPrefix(s.Target, "/") {
		fmt.Fprintf(&b, "    name: %s\n", s.Name)
	}
	if len(s.Fields) > 0 {
		fmt.Fprintf(&b, "    fields:\n")
	}
	for _, f := range s.Fields {
		fmt.Fprintf(&b, "      # %s: %s\n", f.confidence(), f.Reason)
		if f.Bytes != "" {
			fmt.Fprintf(&b, "      # without types: %s\n", f.Bytes)
		}
		fmt.Fprintf(&b, "      %s: %s\n", f.Name, f.Kind)
	}
	return b.String() + optionLines(s.proposal)
}
