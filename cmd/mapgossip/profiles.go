package main

import (
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/profile"
)

func profilesCommand() command {
	return command{name: "profiles", run: runProfiles, more: true, flags: outputFlag}
}

// runProfiles lists the profiles, or checks and prints the whole file of one.
func runProfiles(_ context.Context, c *call) error {
	switch {
	case c.flags.NArg() > 1:
		return config.Usage(fmt.Errorf("profiles takes one name at most; 'mapgossip profiles' lists them"))
	case c.flags.NArg() == 1 && c.format == "table":
		text, err := option.ProfileText(c.flags.Arg(0))
		if err == nil {
			_, err = option.ProfileOf(option.MapOptions{Profile: c.flags.Arg(0), ProfileText: text})
		}
		if err != nil {
			return config.Usage(err)
		}
		fmt.Fprint(c.stdout, text)
		return nil
	}
	names := c.flags.Args()
	if len(names) == 0 {
		names = profile.Names()
	}
	all, rows := []profile.Profile{}, table{c.heading("NAME", "PROGRAM", "VERSIONS")}
	for _, name := range names {
		p, err := option.ProfileOf(option.MapOptions{Profile: name})
		if err != nil {
			return config.Usage(err)
		}
		all, rows = append(all, p), append(rows, []string{name, p.Program, p.Versions})
	}
	if c.format == "table" {
		rows.write(c.stdout, "")
		return nil
	}
	return c.printJSON(map[string]any{"profiles": all})
}
