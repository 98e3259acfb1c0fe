package host

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/sys/clock"
	"github.com/mapgossip/mapgossip/internal/sys/netif"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/option"
)

// Read returns the facts of this host. It reads jiffies only on request, because that takes a fifth
// of a second and CAP_BPF.
func Read(jiffies bool) (f option.HostFacts, err error) {
	links, err := netif.List()
	if err != nil {
		return f, fmt.Errorf("list network interfaces: %w", err)
	}
	f.Interfaces = make(map[string]int)
	f.SecondNames = make(map[string]int)
	f.HardwareAddresses = make(map[string][]byte)
	for _, link := range links {
		attrs := link.Attrs()
		f.Interfaces[attrs.Name] = attrs.Index
		f.HardwareAddresses[attrs.Name] = attrs.HardwareAddr
		for _, name := range attrs.AltNames {
			f.SecondNames[name] = attrs.Index
		}
	}
	if jiffies {
		j, err := mapwatch.ReadJiffies()
		f.Hz = j.Hz
		f.Jiffies = j.Now
		f.Monotonic = j.Monotonic
		return f, err
	}
	f.Monotonic = Monotonic()
	return f, nil
}

// ethernet maps each Ethernet address to the name of its interface, as
// schema.Host.HardwareAddresses requires.
func ethernet(f option.HostFacts) map[string]string {
	names := make(map[string]string)
	for name, address := range f.HardwareAddresses {
		if schema.HardwareRow(name, address).Number != 0 {
			names[string(address)] = max(names[string(address)], name)
		}
	}
	return names
}

// Monotonic returns CLOCK_MONOTONIC of this host.
func Monotonic() time.Duration { return clock.Read(unix.CLOCK_MONOTONIC) }
