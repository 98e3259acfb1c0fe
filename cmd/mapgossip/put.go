package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/config"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

func putCommand() command {
	return command{name: "put", run: runPut, takes: []string{"NAME", "KEY", "VALUE"}, key: true, flags: clientFlags}
}

// runPut writes one entry through the agent.
func runPut(ctx context.Context, c *call) error {
	if c.flags.NArg() > len(c.command.takes) {
		return config.Usage(fmt.Errorf("unexpected argument %q: put a key or a value with blanks in quotes", c.flags.Arg(3)))
	}
	t := c.types(c.flags.Arg(0))
	key, err := t.keyForAgent(ctx, c.flags.Arg(1))
	if err != nil {
		return err
	}
	value, err := t.valueForAgent(ctx, c.flags.Arg(2))
	if err != nil {
		return err
	}
	a, err := c.agent.Put(ctx, t.mapName, key, value)
	return showWrite(c, a, err)
}

// keyForAgent converts a key to hex if only this user can read the map's types. Otherwise the agent parses the text.
func (t *types) keyForAgent(ctx context.Context, text string) (string, error) {
	if text = strings.TrimSpace(text); !t.known(ctx) {
		return text, nil
	}
	shape := mapwatch.Shape{Type: t.about.Type, KeyBytes: t.about.KeyBytes, MaxEntries: t.about.MaxEntries}
	key, err := keytext.AppendComplete(nil, text, &shape, &t.key)
	if err != nil {
		return "", fmt.Errorf("map %s: key %q: %w", t.mapName, text, err)
	}
	return fmt.Sprintf("%#x", key), nil
}

// valueForAgent is keyForAgent for a value. An empty text stays empty.
func (t *types) valueForAgent(ctx context.Context, text string) (string, error) {
	if text == "" || !t.known(ctx) {
		return text, nil
	}
	value, err := keytext.Value(text, t.about.ValueBytes, t.value)
	if err != nil {
		return "", fmt.Errorf("map %s: value %q: %w", t.mapName, text, err)
	}
	return fmt.Sprintf("%#x", value), nil
}

// showWrite prints the report of put, delete or load. It fails if this host's kernel map has refused a write.
func showWrite(c *call, a api.Answer[node.WriteReport], err error) error {
	err = show(c, a, err, func(r node.WriteReport) {
		fmt.Fprintf(c.stdout, "%s: %d added, %d renewed, %d changed, %d deleted", r.Map, r.Added, r.Renewed, r.Changed, r.Deleted)
		if r.OtherFamily > 0 {
			fmt.Fprintf(c.stdout, ", %d skipped (other address family)", r.OtherFamily)
		}
		if r.DryRun {
			fmt.Fprint(c.stdout, "; dry run, nothing was written")
		}
		fmt.Fprintln(c.stdout)
	})
	if err == nil && a.Value.Pending > 0 {
		return fmt.Errorf("this host's kernel map has refused %s, which the agent replicates and retries: 'mapgossip status' has the cause", api.Count(a.Value.Pending, "write"))
	}
	return err
}
