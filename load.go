package mapgossip

import "github.com/mapgossip/mapgossip/internal/agent/config"

// LoadConfig reads a configuration file as "mapgossip agent --config" does, with the same error
// messages. It ignores the MAPGOSSIP_* environment variables. The defaults are the agent's, except
// that "keyring" and "state-dir" have none. The file may omit these two and "maps" if the caller sets
// them in the Config. New applies the profiles and reads the types that the maps name.
//
// If the file names a keyring, LoadConfig reads the keys, and sets Config.KeepKeyring to save rotated
// keys in that keyring file. Relative paths start at the working directory. Config.Logger is
// left for the caller to set.
//
// The settings that only the daemon has are validated, and then have no effect: http, metrics,
// http-host, operator, on-event, log-level and log-format. In particular, "operator" does not
// restrict an HTTP endpoint that the caller serves.
//
// The error matches ErrConfig, and lists each invalid setting with its file and line.
func LoadConfig(path string) (Config, error) { return config.LoadNode(path) }

// LoadKeyring reads the keys for Config.Keyring as "mapgossip agent --keyring" does: one base64 key on
// each line, with # for comments. The first key encrypts. To keep rotated keys across a restart, also
// set Config.KeepKeyring, or use LoadConfig.
//
// LoadKeyring refuses a file that every user can read. The error matches ErrConfig, names each
// invalid line, and never contains a key.
func LoadKeyring(path string) ([][]byte, error) {
	keys, err := config.ReadPrivateKeyring(path)
	return keys, config.Usage(err)
}
