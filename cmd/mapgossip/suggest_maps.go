package main

import (
	"context"
	"maps"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// mapSuggestion is what suggest says of one of several maps. The JSON names are a contract.
type mapSuggestion struct {
	Target    string            `json:"target"`
	Name      string            `json:"name"` // in the configuration
	Shared    bool              `json:"shared"`
	Why       string            `json:"why"`
	Fields    []suggestedField  `json:"fields"`
	Options   map[string]string `json:"options"`
	Later     map[string]string `json:"later"`     // options that can do harm if they are wrong, to add once you have confirmed them
	Questions []string          `json:"questions"` // what could not be told, and what to do
}

// suggestMaps watches several maps and prints a configuration file that shares them.
func suggestMaps(ctx context.Context, c *call, kernel mapwatch.Kernel, view *host.View, targets []string, duration time.Duration, apply node.Apply) error {
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("watching "+strings.Join(targets, " ")))
	proposals, err := advisor.Suggest(ctx, kernel, view, targets, c.text("types"), duration)
	stop()
	if err != nil {
		return err
	}
	if apply == node.ApplyTakeover {
		advisor.ProposeTakeover(proposals)
	}
	if c.format == "json" {
		var all struct {
			Maps []mapSuggestion `json:"maps"`
		}
		for _, p := range proposals {
			s := mapSuggestion{Target: p.Target, Name: p.Name, Shared: p.Shared, Why: p.Why, Fields: []suggestedField{},
				Options: make(map[string]string), Later: make(map[string]string), Questions: append([]string{}, p.Questions...)}
			if p.Shared {
				s.Fields = suggestedFields(p.Advice)
				for _, o := range optionsOf(p) {
					s.Options[o.name] = o.value
				}
				maps.Copy(s.Later, p.Withheld)
			}
			all.Maps = append(all.Maps, s)
		}
		return c.printJSON(all)
	}
	printProposals(c, kernel, proposals)
	return nil
}

type mapOption struct{ name, value string }

// optionsOf returns the options of a map in the order of the file.
func optionsOf(p advisor.Proposal) (set []mapOption) {
	if p.Types != "" {
		set = append(set, mapOption{"types", p.Types})
	}
	for _, name := range []string{"profile", "apply", "percpu", "idle-timeout", "deletes", "refresh", "timer", "keeps", "free"} {
		if value := optionText(p.MapConfig, name); value != "" {
			set = append(set, mapOption{name, value})
		}
	}
	return set
}
