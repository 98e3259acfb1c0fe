package gossip

import (
	"net/netip"
	"strings"
	"testing"
)

func TestIsInterfaceName(t *testing.T) {
	for text, want := range map[string]bool{
		"wg0": true, "wg-home": true, "eth0.100": true, "bond0.10.20": true, "6in4": true, "enx00e04c680001": true,
		"": false, "7946": false, "10.0.0": false, "10.0.0.1x": false, "lb-1.example": false, "eth0.": false,
		"wg 0": false, "wg/0": false, "eth0:1": false, "enx00e04c6800012": false,
	} {
		if got := IsInterfaceName(text); got != want {
			t.Errorf("IsInterfaceName(%q) = %v", text, got)
		}
	}
}

func TestValidateInterfaces(t *testing.T) {
	fixed := netip.MustParseAddrPort("192.0.2.1:7946")
	for _, c := range []struct {
		edit func(*Config)
		want string // A valid configuration has none.
	}{
		{func(c *Config) { c.BindInterface, c.AdvertiseInterface = "wg0", "wg0" }, ""},
		{func(c *Config) { c.BindInterface, c.Advertise = "eth0", fixed }, ""},
		{func(c *Config) { c.BindInterface, c.AdvertiseInterface = "eth0", "wg0" }, "listen only on eth0"},
		{func(c *Config) { c.Bind, c.AdvertiseInterface = fixed, "wg0" }, "listen only on 192.0.2.1"},
		{func(c *Config) { c.Bind, c.BindInterface = fixed, "wg0" }, "only one of them"},
		{func(c *Config) { c.BindInterface = "wg0:7946" }, "want a name"},
		{func(c *Config) { c.BindInterface = "lo" }, "give the address"},
		{func(c *Config) { c.BindInterface = "localhost" }, "name of a host"},
		{func(c *Config) { c.AdvertiseInterface = "lb-1" }, "name of a host"},
		{func(c *Config) { c.AdvertiseInterface = "lb-2" }, "name of a host"},
	} {
		cfg := DefaultConfig()
		cfg.Node, cfg.Seeds = "lb-1", []string{"lb-2.example:7946"}
		c.edit(&cfg)
		err := cfg.Validate()
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("bind %q, advertise %q: error %v, want %q", cfg.BindInterface, cfg.AdvertiseInterface, err, c.want)
		}
	}
}
