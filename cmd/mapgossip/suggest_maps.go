package main

import (
	"context"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/advisor"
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

// suggestMaps watches several maps and prints the part of a configuration file that shares them.
func suggestMaps(ctx context.Context, c *call, kernel mapwatch.Kernel, targets []string, duration time.Duration, apply node.Apply) error {
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("watching "+strings.Join(targets, " ")))
	proposals, err := advisor.Suggest(ctx, kernel, targets, c.text("types"), duration)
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
	printProposals(c, proposals)
	return nil
}

type mapOption struct{ name, value string }

// optionsOf returns the options of a map in the order of the file.
func optionsOf(p advisor.Proposal) (set []mapOption) {
	if p.Types != "" {
		set = append(set, mapOption{"types", p.Types})
	}
	for _, name := range []string{"apply", "percpu", "idle-timeout", "deletes", "refresh", "timer", "keeps", "free"} {
		if value := optionText(p.MapConfig, name); value != "" {
			set = append(set, mapOption{name, value})
		}
	}
	return set
}

// howOften is in the reason of a field. Without it, the configuration is the same from run to run.
var howOften = regexp.MustCompile(`^in \d+ elements, | in \d+ elements`)

// mapItem returns the item of a map in the section maps of a configuration file.
func mapItem(p advisor.Proposal) string {
	var b strings.Builder
	fmt.Fprintf(&b, "  - target: %s\n", p.Target)
	if p.Name != path.Base(p.Target) {
		fmt.Fprintf(&b, "    name: %s\n", p.Name)
	}
	if len(p.Advice.Fields) > 0 {
		fmt.Fprintln(&b, "    fields:")
	}
	for _, f := range suggestedFields(p.Advice) {
		fmt.Fprintf(&b, "      # %s: %s\n      %s: %s\n", f.confidence(), howOften.ReplaceAllString(f.Reason, ""), f.Name, f.Kind)
	}
	return b.String() + optionLines(p)
}

// optionLines returns the lines of the options in such an item. Withheld options are comments.
func optionLines(p advisor.Proposal) string {
	var b strings.Builder
	for _, o := range optionsOf(p) {
		if why := p.Because[o.name]; why != "" {
			fmt.Fprintf(&b, "    # %s\n", why)
		}
		value := o.value
		if lines := strings.Split(value, "\n"); len(lines) > 1 {
			value = `["` + strings.Join(lines, `", "`) + `"]`
		}
		fmt.Fprintf(&b, "    %s: %s\n", o.name, value)
	}
	for _, name := range slices.Sorted(maps.Keys(p.Withheld)) {
		fmt.Fprintf(&b, "    # %s:\n    # %s: %s\n", p.Because[name], name, p.Withheld[name])
	}
	return b.String()
}

// commented returns lines with a # before each.
func commented(lines string) (text string) {
	for line := range strings.Lines(lines) {
		text += "#" + line
	}
	return text
}

func printProposals(c *call, proposals []advisor.Proposal) {
	shared := 0
	for _, p := range proposals {
		if !p.Shared {
			continue
		}
		if shared++; shared == 1 {
			fmt.Fprintln(c.stdout, "maps:")
		}
		fmt.Fprintf(c.stdout, "  # %s\n%s", p.Why, mapItem(p))
	}
	if shared == 0 {
		fmt.Fprintf(c.stdout, "# %s watched, and none to share found\n", api.Count(len(proposals), "map"))
	}
	for i, p := range proposals[shared:] {
		if i == 0 {
			fmt.Fprintln(c.stdout, "# Not shared:")
		}
		target := p.Target
		if strings.HasPrefix(target, "id:") {
			target += " (" + p.Name + ")"
		}
		fmt.Fprintf(c.stdout, "#   %s: %s\n", target, p.Why)
		if p.Unconfirmed {
			fmt.Fprint(c.stdout, commented(mapItem(p)))
		}
	}
	var questions []string
	of := make(map[string][]string) // maps, by question
	for _, f := range advisor.Findings(proposals) {
		q := f.String()
		if of[q] == nil {
			questions = append(questions, q)
		}
		of[q] = append(of[q], f.Map)
	}
	for _, q := range questions {
		fmt.Fprintf(c.stderr, "mapgossip: %s: %s\n", strings.Join(of[q], ", "), q)
	}
}
