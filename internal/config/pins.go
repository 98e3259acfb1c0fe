package config

// unitPinsVariable is how the systemd unit offers its directory for pinned hooks. The unit cannot
// set MAPGOSSIP_CAPTURE_PINS, because that variable would win over the configuration file.
const unitPinsVariable = "CAPTURE_PINS_DIRECTORY"

// UnitPins returns the directory that the systemd unit offers for pinned hooks, or "" outside the unit.
func (c *Source) UnitPins() string { return c.env[unitPinsVariable] }

// capturePins returns the directory for pinned hooks. The unit's directory applies only if the
// configuration has no value, not even an empty one. That default is optional: nobody has asked for
// it, so it must not prevent a start.
func (c *Source) capturePins(flag string) (dir string, optional bool) {
	_, hasVariable := c.env[environmentName(flag)]
	if c.flags.Changed(flag) || hasVariable {
		return c.Text(flag), false
	}
	return c.UnitPins(), c.UnitPins() != ""
}
