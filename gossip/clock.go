package gossip

import "time"

// Inside this package, the time 0 means "never", and is older than every other time. Config.Boot alone
// cannot promise that: it begins at zero when the host boots, and a summary or a comparison of other
// members may be older than the boot. So the package reads Config.Boot plus bootOffset, and the
// exported methods convert the times that they take and return.
const bootOffset = int64(50 * 365 * 24 * time.Hour)

// offsetClock returns the clock that replaces c.Boot inside this package.
func offsetClock(c Config) func() int64 {
	if c.Boot == nil {
		return func() int64 { return c.Now().UnixNano() + bootOffset }
	}
	return func() int64 { return c.Boot() + bootOffset }
}
