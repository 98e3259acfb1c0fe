package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/host"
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

// printJSON writes an indented answer to stdout.
func (c *call) printJSON(answer any) error {
	encoder := json.NewEncoder(c.stdout)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	return encoder.Encode(answer)
}

func runSuggest(ctx context.Context, c *call) error {
	if c.flags.NArg() == 0 && c.text("program") == "" {
		return usage(errors.New("suggest takes the TARGET of a map, several of them, or --program; 'mapgossip suggest --help' says which"))
	}
	kernel, err := mapwatch.OpenHost()
	if err != nil {
		return err
	}
	defer kernel.Close()
	targets := c.flags.Args()
	if program := c.text("program"); program != "" {
		uses, err := kernel.MapsOf(program)
		if err != nil {
			return err
		}
		slices.Sort(uses) // their numbers differ from host to host
		targets = append(targets, uses...)
	}
	return suggest(ctx, c, kernel, host.NewView(nil, time.Now), targets)
}

// suggest watches maps of this host, and prints a configuration file. A single map is taken for one that the user wants to share.
func suggest(ctx context.Context, c *call, kernel mapwatch.Kernel, view *host.View, targets []string) error {
	duration, apply := c.duration("for", 0), node.Apply(c.oneOf("apply", string(node.ApplyNow), string(node.ApplyTakeover)))
	if err := errors.Join(c.faults...); err != nil {
		return usage(err)
	}
	for i, target := range targets {
		if info, err := os.Stat(target); err == nil && info.IsDir() && !strings.HasSuffix(target, "/") {
			targets[i] += "/"
		}
	}
	target := targets[0]
	if len(targets) > 1 || c.text("program") != "" || apply == node.ApplyTakeover || strings.HasSuffix(target, "/") || strings.ContainsAny(target, "*?[") {
		return suggestMaps(ctx, c, kernel, view, targets, cmp.Or(duration, watchMaps), apply)
	}
	duration = cmp.Or(duration, watchOneMap)
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("watching "+target))
	shape, watched, err := advisor.Sample(ctx, kernel, view, target, c.text("types"), duration)
	stop()
	if err != nil {
		return err
	}
	s := suggestionOf(target, shape, watched)
	p := s.proposal
	p.Questions = s.Doubts
	if !p.Unconfirmed {
		p.Why = fmt.Sprintf("%s and %s were seen", api.Count(s.Elements, "element"), api.Count(s.Changes, "change"))
	}
	proposals := advisor.ProposeProfiles(kernel, []advisor.Proposal{p})
	if c.format == "json" {
		for _, p := range proposals {
			if p.Profile != "" {
				s.Doubts = append(s.Doubts, fmt.Sprintf("profile %s knows this map: use it in place of these fields and options", p.Profile))
			}
		}
		return c.printJSON(s)
	}
	printProposals(c, kernel, proposals)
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
		s.Doubts = append(s.Doubts, "no element changed during this run, so counters and most times look like any other number: run suggest again while new clients connect, or for longer (--for 1m)")
	}
	if !w.Value.Layout.Known() {
		s.Doubts = append(s.Doubts, "the types of the map are not known, so fields are named by their bytes: --types FILE takes them from the object file that it was loaded from")
	}
	return s
}
