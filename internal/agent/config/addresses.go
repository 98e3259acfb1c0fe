package config

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/gossip"
)

// endpoint parses a flag as a listen address. An empty value turns the listener off.
func (c *Source) endpoint(flag string) api.Endpoint {
	e, err := api.ParseEndpoint(c.Text(flag))
	if err != nil {
		c.Fault(flag, c.Text(flag), `%w; "" turns it off`, err)
	}
	return e
}

// separateEndpoint parses a flag as a listen address that must differ from the address of --http.
func (c *Source) separateEndpoint(flag string, http api.Endpoint) api.Endpoint {
	e := c.endpoint(flag)
	if !e.Off() && e == http {
		c.Fault(flag, c.Text(flag), "this is the address of http, which has the metrics too: give another one, or none")
	}
	return e
}

// bind parses a flag as the address or interface to listen on for members. It returns byDefault if
// the flag is empty or invalid. In :PORT, only the address is the default.
func (c *Source) bind(flag string, byDefault netip.AddrPort) (at netip.AddrPort, iface string) {
	text := c.Text(flag)
	if text == "" {
		return byDefault, ""
	}
	if name, port, ok := parseInterface(text, byDefault.Port()); ok {
		return netip.AddrPortFrom(byDefault.Addr(), port), name
	}
	full := text
	if host, port, err := net.SplitHostPort(text); err == nil && host == "" {
		full = net.JoinHostPort(byDefault.Addr().String(), port)
	}
	bind, err := parseAddress(full, byDefault.Port())
	if err != nil {
		c.Fault(flag, text, "%w", err)
		return byDefault, ""
	}
	return bind, ""
}

// advertise parses a flag as the address or interface that other members dial. It returns zero values
// if the flag is empty or invalid.
func (c *Source) advertise(flag string, port uint16) (at netip.AddrPort, iface string) {
	text := c.Text(flag)
	if text == "" {
		return at, ""
	}
	if name, port, ok := parseInterface(text, port); ok {
		return netip.AddrPortFrom(netip.IPv4Unspecified(), port), name
	}
	at, err := parseAddress(text, port)
	switch {
	case err != nil:
		c.Fault(flag, text, "%w", err)
	case at.Addr().IsUnspecified():
		c.Fault(flag, text, "other members cannot dial it; give an address of this host")
	default:
		return at, ""
	}
	return netip.AddrPort{}, ""
}

// seeds returns the valid seeds of a repeatable flag, and records a fault for each invalid seed.
func (c *Source) seeds(flag string) (seeds []string) {
	for _, text := range c.List(flag) {
		for _, seed := range splitSeeds(text) {
			if _, _, err := gossip.SplitSeed(seed); err != nil {
				c.Fault(flag, seed, "%w", err)
				continue
			}
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

// splitSeeds splits one value of --join at commas and spaces.
func splitSeeds(text string) []string {
	seeds := strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
	if len(seeds) == 0 {
		return []string{text} // The caller reports a value without seeds as invalid.
	}
	return seeds
}

// parseInterface parses INTERFACE or INTERFACE:PORT. The port is byDefault if the text has none.
func parseInterface(text string, byDefault uint16) (name string, port uint16, ok bool) {
	name, digits, hasPort := strings.Cut(text, ":")
	if !hasPort {
		return name, byDefault, gossip.IsInterfaceName(name)
	}
	number, err := strconv.ParseUint(digits, 10, 16)
	return name, uint16(number), err == nil && gossip.IsInterfaceName(name)
}

// parseAddress parses IP, IP:PORT, [IP] or [IP]:PORT. The argument port applies if the text has no
// port.
func parseAddress(text string, port uint16) (netip.AddrPort, error) {
	if host, digits, err := net.SplitHostPort(text); err == nil {
		text = net.JoinHostPort(host, digits) // Joining again removes brackets around an IPv4 address.
	}
	bare := text
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		bare = text[1 : len(text)-1]
	}
	if addr, err := netip.ParseAddr(bare); err == nil {
		return netip.AddrPortFrom(addr, port), nil
	}
	if both, err := netip.ParseAddrPort(text); err == nil {
		return both, nil
	}
	return netip.AddrPort{}, errors.New("want an IP address or an interface, with or without a port, such as 192.0.2.1, [2001:db8::1]:7946 or wg0:7946")
}
