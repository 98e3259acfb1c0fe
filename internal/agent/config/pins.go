package config

import "github.com/mapgossip/mapgossip/node"

// unitPinsVariable is how the systemd unit offers its directory for pinned hooks. The unit cannot
// set MAPGOSSIP_CAPTURE_PINS, because that variable would win over the configuration file.
const unitPinsVariable = "CAPTURE_PINS_DIRECTORY"

// UnitPins returns the directory that the systemd unit offers for pinned hooks, or "" outside the unit.
func (c *Source) UnitPins() string { return c.env[unitPinsVariable] }

// readCapturePins sets the directory for pinned hooks. The unit's directory applies only if the
// configuration has no value, not even an empty one. That default is optional: nobody has asked for
// it, so it must not prevent a start.
func (c *Source) readCapturePins(flag string, config *node.Config) {
	_, hasVariable := c.env[environmentName(flag)]
	if c.flags.Changed(flag) || hasVariable {
		config.CapturePins = c.Text(flag)
		return
	}
	config.CapturePins = c.UnitPins()
	config.CapturePinsOptional = config.CapturePins != ""
}
