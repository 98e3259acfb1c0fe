package config

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
)

// standardFile is the configuration file that the packages install and the systemd unit names.
const standardFile = "/etc/mapgossip/agent.yaml"

// standardKeyring is the keyring of an agent that names none, unless the agent binds loopback.
const standardKeyring = "/etc/mapgossip/keyring"

// otherLoopback is the remedy if Places.Loopback cannot be used.
const otherLoopback = "to keep key and state elsewhere, give --keyring FILE and --state-dir DIR"

// Places are where an agent finds its configuration, its key and its state if nothing else says.
type Places struct {
	// Config is read by an agent that is given neither a file nor a map.
	Config  string
	Keyring string
	// State is the state directory. It is empty for a user without a home.
	State string
	// Loopback has the key that the user's agents on loopback share, and a state directory for each
	// of their addresses. It is empty for a user without a home.
	Loopback string
}

// PlacesOf returns the places of the user with that ID and that environment.
func PlacesOf(uid int, env Environment) Places {
	if uid == 0 {
		return Places{Config: standardFile, Keyring: standardKeyring, State: "/var/lib/mapgossip", Loopback: "/run/mapgossip-loopback"}
	}
	places := Places{Config: standardFile, Keyring: standardKeyring}
	// The XDG specification says to ignore a relative path.
	base := env["XDG_STATE_HOME"]
	if !filepath.IsAbs(base) {
		base = filepath.Join(env["HOME"], ".local/state")
	}
	if filepath.IsAbs(base) {
		places.State = filepath.Join(base, "mapgossip")
		places.Loopback = filepath.Join(base, "mapgossip-loopback")
	}
	return places
}

// applyPlaces gives o the keyring and the state directory that its configuration leaves open.
func (c *Source) applyPlaces(o *Options) {
	config := &o.Config
	onLoopback := config.Bind.Addr().Unmap().IsLoopback()
	needsState := config.StateDir == ""
	needsKey := o.KeyringFile == "" && !config.Insecure

	switch {
	case !needsState:
	case c.places.State == "":
		c.faults = append(c.faults, errors.New("there is no default state directory, because neither HOME nor XDG_STATE_HOME is set: give --state-dir DIR"))
	case onLoopback:
		config.StateDir = filepath.Join(c.places.Loopback, config.Bind.String())
		o.LoopbackState = true
	default:
		config.StateDir = c.places.State
		o.DefaultState = true
		o.NamedByHost = c.Text("node") == ""
	}

	switch {
	case !needsKey:
	case !onLoopback:
		o.KeyringFile = c.places.Keyring
		c.readStandardKeyring(o)
	case c.places.Loopback == "":
		c.faults = append(c.faults, errors.New("there is no place for a private key, because neither HOME nor XDG_STATE_HOME is set: give --keyring FILE"))
	default:
		o.KeyringFile = filepath.Join(c.places.Loopback, "keyring")
		o.LoopbackKey = true
		c.readLoopbackKeyring(o)
	}
}

func (c *Source) readStandardKeyring(o *Options) {
	keys, err := ReadPrivateKeyring(o.KeyringFile)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = fmt.Errorf("no keyring at %[1]s, and without a key anyone who reaches this host could read and write its maps\n"+
			"on the first host, run: mkdir -p %[2]s && mapgossip keygen > %[1]s\n"+
			"on each other host, copy that file. --keyring FILE names another place, and --insecure joins members that have no key",
			o.KeyringFile, filepath.Dir(o.KeyringFile))
	case errors.Is(err, fs.ErrPermission):
		err = fmt.Errorf("%w; give --keyring FILE, with a copy that belongs to this user", err)
	}
	if err != nil {
		c.faults = append(c.faults, err)
	}
	o.Config.Keyring = keys
}

// readLoopbackKeyring accepts a missing file, which CreateLoopbackKey makes at the start.
func (c *Source) readLoopbackKeyring(o *Options) {
	keys, err := readOwnKeyring(o.KeyringFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.faults = append(c.faults, fmt.Errorf("%w; %s", err, otherLoopback))
	}
	o.Config.Keyring = keys
}

// CreateLoopbackKey completes the options of an agent that binds loopback, if the user's private key
// did not exist when they were read. Agents that call it at the same time get the same key.
func (o *Options) CreateLoopbackKey() error {
	if !o.LoopbackKey || len(o.Config.Keyring) > 0 {
		return nil
	}
	if err := createKeyring(o.KeyringFile); err != nil {
		return Usage(fmt.Errorf("create a private key for agents on loopback: %w; %s", err, otherLoopback))
	}
	keys, err := readOwnKeyring(o.KeyringFile)
	o.Config.Keyring = keys
	return Usage(err)
}
