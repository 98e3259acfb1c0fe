package main

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"

	"github.com/mapgossip/mapgossip/internal/agent/config"
)

func keygenCommand() command {
	return command{name: "keygen", run: runKeygen}
}

// runKeygen prints a new key, as a line of a keyring.
func runKeygen(_ context.Context, c *call) error {
	if file, is := c.stdout.(*os.File); is {
		if err := makePrivate(file); err != nil {
			return fmt.Errorf("make the output file private: %w; no key was written: write to a file of your own", err)
		}
	}
	_, err := fmt.Fprintln(c.stdout, base64.StdEncoding.EncodeToString(config.NewKey()))
	return err
}

// makePrivate leaves only its owner access to a regular file.
func makePrivate(file *os.File) error {
	stat, err := file.Stat()
	if err != nil {
		return err
	}
	// An agent may read its keyring as a member of the file's group.
	isPrivateKeyring := stat.Size() > 0 && stat.Mode()&config.AccessOfOthers == 0
	ofOwner := stat.Mode().Perm() & 0o700
	if !stat.Mode().IsRegular() || isPrivateKeyring || stat.Mode().Perm() == ofOwner {
		return nil
	}
	return file.Chmod(ofOwner)
}
