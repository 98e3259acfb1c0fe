// Package config turns the command line, the environment and the agent's YAML file into Options.
// It also reads and writes the keyring file.
//
// A flag overrides the environment, and the environment overrides the file. All invalid values,
// called faults, are reported together, each with its flag, variable or line. Such an error matches
// node.ErrConfig. The package opens no map and no socket.
//
// Start in settings.go, whose table defines each setting with its help text. Source, in source.go,
// looks values up, for the other commands too. options.go converts and validates the values.
package config
