package policy

import "github.com/mapgossip/mapgossip/internal/engine"

// After trustScanAfter lookups in which no two reads agreed, the value that a scan has read counts instead.
const trustScanAfter = 10

// TrustScan uses what a scan has read in place of a lookup, once trustScanAfter lookups have failed. It
// does nothing if the key has changed since the scan began to read.
//
// A lookup can return bytes of another key's value, so it counts only if two reads agree. They never
// agree if a program writes the key in place all the time. A scan reads under the bucket's lock, so its
// single read is a value of this key.
func (m *Map) TrustScan(s *engine.Sighting) {
	u := s.Unsettled
	if u.Failures < trustScanAfter {
		return
	}
	if h := m.Keys.History(s.Slot); s.Known && max(h.Since, h.Captured) >= s.At {
		return
	}
	u.Failures = 0
	kernel := append([]engine.Content{s.Content.Clone()}, m.assumeOtherCPUs(s.Key, s.Content)...)
	m.Unsettled.LookedUp(u, kernel, s.At)
}
