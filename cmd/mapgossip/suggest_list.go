package main

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// listLimit is how long the list reads elements and code without --for.
const listLimit = 10 * time.Second

// listedMap is what suggest without a target says of one map. The JSON names are a contract.
type listedMap struct {
	ID         uint32          `json:"id"`
	Name       string          `json:"name"` // in the kernel
	Type       string          `json:"type"`
	Target     string          `json:"target"`
	Programs   []mapwatch.User `json:"programs"`
	Interfaces []string        `json:"interfaces"`
	Processes  []mapwatch.User `json:"processes"`
	Shareable  advisor.Sharing `json:"shareable"`
	Why        string          `json:"why"`
}

// listHost prints the maps of this host.
func listHost(ctx context.Context, c *call, kernel *mapwatch.Host) error {
	limit := c.Duration("for", listLimit)
	for _, flag := range []string{"apply", "types"} {
		if given := c.flags.Lookup(flag); given.Value.String() != given.DefValue {
			c.Fault(flag, c.Text(flag), "it needs a TARGET or --program: leave it out to list the maps of this host")
		}
	}
	if err := c.Err(); err != nil {
		return config.Usage(err)
	}
	maps, err := kernel.List()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not read within %s (--for)", phrase.Duration(limit)))
	defer cancel()
	stop := progress(c.stderr, onTerminal(c.stderr), elapsed("reading "+phrase.Count(len(maps), "map")))
	summaries, err := advisor.Summarize(ctx, kernel, host.NewView(nil, time.Now), maps)
	stop()
	if err != nil {
		return err
	}
	return printListed(c, summaries)
}

func printListed(c *call, summaries []advisor.Summary) error {
	maps := []listedMap{}
	for _, s := range summaries {
		maps = append(maps, listedMap{ID: s.ID, Name: s.Name, Type: s.Type, Target: s.Target, Shareable: s.Sharing, Why: s.Why,
			Programs:   append([]mapwatch.User{}, s.Programs...),
			Interfaces: append([]string{}, s.Interfaces...),
			Processes:  append([]mapwatch.User{}, s.Processes...)})
	}
	if c.format == "json" {
		return c.printJSON(struct {
			Maps []listedMap `json:"maps"`
		}{maps})
	}
	if len(maps) == 0 {
		fmt.Fprintln(c.stderr, "mapgossip: this host has no BPF maps: load your program first")
		return nil
	}
	printable(reflect.ValueOf(maps))
	rows := table{{"TARGET", "NAME", "TYPE", "USED BY", "SHAREABLE"}}
	for _, m := range maps {
		verdict := string(m.Shareable)
		if m.Why != "" {
			verdict += ": " + m.Why
		}
		rows = append(rows, []string{m.Target, cmp.Or(m.Name, "-"), cmp.Or(m.Type, "unknown"), usedBy(m), verdict})
	}
	rows.write(c.stdout, "")
	fmt.Fprintln(c.stderr, "mapgossip: 'mapgossip suggest TARGET' watches a map, and prints its configuration")
	return nil
}

// usedBy names the programs of a map with their interfaces, and then its processes.
func usedBy(m listedMap) string {
	text := cmp.Or(someUsers(m.Programs), "no program")
	if len(m.Interfaces) > 0 {
		text += " on " + phrase.Some(m.Interfaces)
	}
	if len(m.Processes) > 0 {
		text += " (" + someUsers(m.Processes) + ")"
	}
	return text
}

func someUsers(users []mapwatch.User) string {
	var names []string
	for _, u := range users {
		if name := cmp.Or(u.Name, fmt.Sprint("ID ", u.ID)); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return phrase.Some(names)
}
