package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// rehearsal is what rehearse says about one host.
type rehearsal struct {
	Verdict              string
	Obstacles, Questions []question
}

type question struct {
	Map, Kind, Text string
	Settings        []string // an obstacle has them only in its text
}

// gist returns the verdict with the kinds and maps of its reasons. Two rehearsals agree if their
// gists are equal.
func (r rehearsal) gist() string {
	var reasons []string
	for _, o := range r.Obstacles {
		reasons = append(reasons, strings.TrimSpace("obstacle "+o.Kind+" "+o.Map))
	}
	for _, q := range r.Questions {
		reasons = append(reasons, strings.TrimSpace("question "+q.Kind+" "+q.Map))
	}
	slices.Sort(reasons)
	return fmt.Sprintf("%s (%s)", r.Verdict, strings.Join(slices.Compact(reasons), ", "))
}

// disagreement returns an error with the number of rehearsals for each gist, unless all rehearsals
// agree.
func disagreement(all []rehearsal) error {
	counts := make(map[string]int)
	for _, r := range all {
		counts[r.gist()]++
	}
	if len(counts) <= 1 {
		return nil
	}
	var parts []string
	for _, gist := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d said %s", counts[gist], gist))
	}
	return fmt.Errorf("the rehearsals disagree: %s", strings.Join(parts, "; "))
}

// answered returns a configuration with the first answer to each question, as an operator gives it
// who does not know the program's source. It also returns how many lines it has added. A question
// without a line stays open.
func answered(text string, r rehearsal) (changed string, answers int, err error) {
	c, err := parse(text)
	if err != nil {
		return "", 0, err
	}
	for _, q := range r.Questions {
		if len(q.Settings) == 0 {
			continue
		}
		before := c.String()
		if err := c.add(q.Map, q.Settings[0]); err != nil {
			return "", 0, fmt.Errorf("answer %q: %w", q.Settings[0], err)
		}
		if c.String() != before {
			answers++
		}
	}
	return c.String(), answers, nil
}

// add adds a line about a map.
func (c *config) add(of, line string) error {
	name, value, _ := strings.Cut(line, ": ")
	switch m := c.find(of); {
	case name == "local":
		if target := strings.Trim(value, "[]"); !slices.Contains(c.Local, target) {
			c.Local = append(c.Local, target)
		}
	case m == nil:
		c.Maps = append(c.Maps, item{})
		return yaml.Unmarshal([]byte(line), &c.Maps[len(c.Maps)-1])
	case strings.HasPrefix(name, "key"), strings.HasPrefix(name, "value"):
		if m.Fields == nil {
			m.Fields = make(map[string]string)
		}
		m.Fields[name] = value
	default:
		return yaml.Unmarshal([]byte(line), m)
	}
	return nil
}
