package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// maxInterfaceBytes is the kernel's IFNAMSIZ without the final zero.
const maxInterfaceBytes = 15

// IsInterfaceName reports whether text has the form of an interface's name, and not that of a
// domain name or a mistyped address. Only a number may follow a dot, as in the VLAN eth0.100.
func IsInterfaceName(text string) bool {
	const digits = "0123456789"
	const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	base, vlan, _ := strings.Cut(text, ".")
	validBase := strings.ContainsAny(base, letters) && strings.Trim(base, letters+digits+"-_+=") == ""
	validVLAN := strings.Trim(vlan, digits+".") == "" && !strings.HasSuffix(text, ".")
	return validBase && validVLAN && len(text) <= maxInterfaceBytes
}

// CheckBind is the part of Validate that concerns BindInterface.
func (c Config) CheckBind() error {
	return c.checkInterface("bind", c.BindInterface, c.Bind)
}

// CheckAdvertise is the part of Validate that concerns Advertise and AdvertiseInterface.
func (c Config) CheckAdvertise() error {
	name := c.AdvertiseInterface
	bindsAnother := isSpecific(c.Bind) || cmp.Or(c.BindInterface, name) != name
	switch {
	case name == "" && c.Advertise.Addr().IsUnspecified():
		return fmt.Errorf("advertise address %s: other members cannot dial it; give an address of this host", c.Advertise)
	case name != "" && bindsAnother:
		return fmt.Errorf("advertise interface %q: the agent would listen only on %s; bind the same interface, or all addresses",
			name, cmp.Or(c.BindInterface, c.Bind.Addr().String()))
	}
	return c.checkInterface("advertise", name, c.Advertise)
}

// checkInterface validates the interface of a setting, if it has one. at is the setting's address.
func (c Config) checkInterface(setting, name string, at netip.AddrPort) error {
	var fault error
	switch {
	case name == "":
		return nil
	case !IsInterfaceName(name):
		fault = errors.New("want a name such as wg0 or eth0.100")
	case name == "lo":
		fault = errors.New("it may have both loopback and service addresses; give the address, such as 127.0.0.1")
	case c.isHostName(name):
		fault = errors.New("this is the name of a host; give an IP address, or an interface such as wg0")
	case isSpecific(at):
		fault = fmt.Errorf("the address %s is given too; give only one of them", at.Addr())
	default:
		return nil
	}
	return fmt.Errorf("%s interface %q: %w", setting, name, fault)
}

// isHostName reports whether the configuration itself shows that name means a host. DNS is not asked,
// because its answer at boot would decide whether the agent starts.
func (c Config) isHostName(name string) bool {
	hosts := []string{"localhost", c.Node}
	for _, seed := range c.Seeds {
		host, _, _ := SplitSeed(seed) // CheckSeeds reports an invalid seed.
		hosts = append(hosts, host)
	}
	return slices.ContainsFunc(hosts, func(host string) bool {
		label, _, _ := strings.Cut(host, ".")
		return strings.EqualFold(label, name)
	})
}

// interfaceName returns the interface that this member is confined to, or "".
func (c Config) interfaceName() string { return cmp.Or(c.BindInterface, c.AdvertiseInterface) }

// isSpecific reports whether at names one IP address.
func isSpecific(at netip.AddrPort) bool { return at.IsValid() && !at.Addr().IsUnspecified() }
