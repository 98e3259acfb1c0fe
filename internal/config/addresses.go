package config

import (
	"errors"
	"net"
	"net/netip"
	"strings"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/gossip"
)

// endpoint returns the value of a flag that is an address to listen on.
func (c *Source) endpoint(flag string) api.Endpoint {
	e, err := api.ParseEndpoint(c.Text(flag))
	if err != nil {
		c.Fault(flag, c.Text(flag), `%w; "" turns it off`, err)
	}
	return e
}

// endpointBeside returns the value of a flag that is an address to listen on, and not that of http.
func (c *Source) endpointBeside(flag string, http api.Endpoint) api.Endpoint {
	e := c.endpoint(flag)
	if !e.Off() && e == http {
		c.Fault(flag, c.Text(flag), "this is the address of http, which has the metrics too: give another one, or none")
	}
	return e
}

// bind returns the value of a flag, or the default if there is none.
func (c *Source) bind(flag string, byDefault netip.AddrPort) netip.AddrPort {
	text := c.Text(flag)
	if text == "" {
		return byDefault
	}
	bind, err := parseAddress(text, byDefault.Port())
	if err != nil {
		c.Fault(flag, text, "%w", err)
		return byDefault
	}
	return bind
}

// advertise returns the value of a flag, an address that other members can dial, if there is one.
func (c *Source) advertise(flag string, port uint16) (at netip.AddrPort) {
	text := c.Text(flag)
	if text == "" {
		return at
	}
	at, err := parseAddress(text, port)
	switch {
	case err != nil:
		c.Fault(flag, text, "%w", err)
	case at.Addr().IsUnspecified():
		c.Fault(flag, text, "other members cannot dial it; give an address of this host")
	default:
		return at
	}
	return netip.AddrPort{}
}

// seeds returns the values of a repeatable flag. A value can have several.
func (c *Source) seeds(flag string) (seeds []string) {
	for _, text := range c.list(flag) {
		for _, seed := range seedsIn(text) {
			if _, _, err := gossip.SplitSeed(seed); err != nil {
				c.Fault(flag, seed, "%w", err)
				continue
			}
			seeds = append(seeds, seed)
		}
	}
	return seeds
}

// seedsIn returns the seeds of one --join: commas separate them.
func seedsIn(text string) []string {
	seeds := strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
	if len(seeds) == 0 {
		return []string{text} // which is a fault
	}
	return seeds
}

// parseAddress reads IP, IP:PORT, [IP] or [IP]:PORT.
func parseAddress(text string, port uint16) (netip.AddrPort, error) {
	if host, digits, err := net.SplitHostPort(text); err == nil {
		text = net.JoinHostPort(host, digits) // without brackets around IPv4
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
	return netip.AddrPort{}, errors.New("want IP or IP:PORT, such as 192.0.2.1, 192.0.2.1:7946 or [2001:db8::1]:7946")
}
