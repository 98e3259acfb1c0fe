package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
)

func keygenCommand() command {
	return command{name: "keygen", run: runKeygen}
}

// runKeygen prints a new key, as a line of a keyring.
func runKeygen(_ context.Context, c *call) error {
	if file, is := c.stdout.(*os.File); is {
		if err := textfile.MakePrivate(file); err != nil {
			return fmt.Errorf("make the output file private: %w; no key was written: write to a file of your own", err)
		}
	}
	_, err := fmt.Fprintln(c.stdout, base64.StdEncoding.EncodeToString(config.NewKey()))
	return err
}
