// Package hosttest is the host of a fake kernel. The advisor compares numbers with the host's uptime and interface
// indexes, so a test that used the real host would pass on some machines only.
package hosttest

import (
	"time"

	"github.com/mapgossip/mapgossip/internal/host"
)

// Uptime is the monotonic clock of a new host.
const Uptime = time.Hour

// Facts returns the reader of a new host without network interfaces.
func Facts() func(jiffies bool) (host.Facts, error) {
	booted := time.Now().Add(-Uptime)
	return func(bool) (host.Facts, error) { return host.Facts{Monotonic: time.Since(booted)}, nil }
}

// View returns the view of a new host.
func View() *host.View { return host.NewView(Facts(), time.Now) }
