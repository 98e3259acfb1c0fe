package config

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/mapgossip/mapgossip/node"
)

// LoadNode reads the agent's configuration file for a program that embeds a Node. The file need not
// have maps, and the environment is ignored. Settings that only the daemon has, such as http, are
// validated and have no effect. mapgossip.LoadConfig states the whole contract.
func LoadNode(path string) (node.Config, error) {
	if path == "" {
		return node.Config{}, Usage(errors.New("read configuration: the path is empty: name a file, such as /etc/mapgossip/agent.yaml"))
	}
	source := newAgentSource(nil)
	source.mapsOptional = true
	if err := source.ParseAgent([]string{"--config=" + path}); err != nil {
		return node.Config{}, err
	}
	o, err := source.Options()
	if err != nil {
		return node.Config{}, err
	}
	if o.KeyringFile != "" {
		keyring, err := filepath.Abs(o.KeyringFile) // The program may change its directory before a key rotation.
		if err != nil {
			return node.Config{}, Usage(fmt.Errorf("locate keyring %s: %w: give an absolute path", o.KeyringFile, err))
		}
		o.Config.KeepKeyring = func(keys [][]byte) error { return WriteKeyring(keyring, keys) }
	}
	return o.Config, nil
}
