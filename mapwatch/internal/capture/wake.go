//go:build linux

package capture

import "time"

// peakBytesPerNanosecond exceeds the rate at which a ring can be filled or read: it stands for 30
// million records of 128 bytes a second, which all take the ring's one lock.
const peakBytesPerNanosecond = 4

// wakeBytes returns the number of unread bytes above which each record wakes a polling reader.
//
// A ring that holds the records of a whole poll interval, as an agent's does, needs no wake-up. It
// fills only if its reader is busy or has no CPU, and then an interrupt for each record only slows
// the writers down. With a smaller ring or a longer interval, wake-ups prevent drops.
func wakeBytes(ringBytes int, poll time.Duration) uint64 {
	if max(poll, leastWait) <= time.Duration(ringBytes/peakBytesPerNanosecond) {
		return uint64(ringBytes)
	}
	return uint64(ringBytes / 2)
}
