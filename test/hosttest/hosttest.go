// Package hosttest provides fake host facts for tests with a fake kernel. The advisor compares
// numbers with the host's uptime and interface indexes, so a test that used the real host would
// pass on some machines only.
package hosttest

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/node/option"
)

// Uptime is the initial value of a fake host's monotonic clock.
const Uptime = time.Hour

// Facts returns a replacement for host.Read that describes a fake host without network interfaces.
func Facts() func(jiffies bool) (option.HostFacts, error) {
	booted := time.Now().Add(-Uptime)
	return func(bool) (option.HostFacts, error) { return option.HostFacts{Monotonic: time.Since(booted)}, nil }
}

// View returns a host.View of a new fake host.
func View() *host.View { return host.NewView(Facts(), time.Now) }
