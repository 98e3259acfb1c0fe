package main

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/finding"
)

// fitness is what status --self prints as JSON. The names are a contract.
type fitness struct {
	Node   string   `json:"node"`
	Fit    bool     `json:"fit"`     // this host could carry the traffic of another one now
	WhyNot []string `json:"why_not"` // empty if it is fit
}

func fitnessOf(s api.Status, maps ...string) fitness {
	fit, reasons := finding.Fit(s.Status, maps)
	return fitness{s.Node, fit, reasons}
}

// runSelf prints whether this host is fit to take over. It fails if not, with --wait only
// after that time.
func runSelf(ctx context.Context, c *call) error {
	maps := c.List("map")
	a, err := c.status(ctx, c.agent.Status, func(s api.Status) []string {
		if f := fitnessOf(s, maps...); !f.Fit {
			return append(f.WhyNot, "this host is not fit")
		}
		return nil
	})
	if err != nil {
		return err
	}
	f := fitnessOf(a.Value, maps...)
	text, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return err
	}
	if err := show(c, api.Answer[fitness]{Value: f, JSON: append(text, '\n')}, nil, func(f fitness) {
		if f.Fit {
			fmt.Fprintf(c.stdout, "%s: %s is fit to take over\n", c.good("yes"), f.Node)
			return
		}
		fmt.Fprintf(c.stdout, "%s: %s is not fit to take over\n", c.bad("no"), f.Node)
		for _, text := range grouped(f.WhyNot) {
			fmt.Fprintf(c.stdout, "  - %s\n", text)
		}
	}); err != nil || f.Fit {
		return err
	}
	if c.wait > 0 && ctx.Err() == nil {
		return fmt.Errorf("not fit after %s", api.Rounded(c.wait))
	}
	return errNo
}
