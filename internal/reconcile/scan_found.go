package reconcile

import "github.com/mapgossip/mapgossip/internal/engine"

// A difference that a scan has found counts only once a lookup has confirmed it, and all of the
// hooks' records from before that lookup have arrived. Without hooks, there are no records to wait
// for. In a plain map, the caller then looks the keys up in the same iteration (Ready.Found), and
// they are settled by the usual rules without ever being queued in Unsettled.

// found holds the differences that wait for ConfirmFound.
type found struct {
	keys  []byte // keys has the keys of reads, end to end.
	reads []foundRead
	asked []string // asked is the latest Ready.Found.

	confirmed engine.UnsettledKey // ConfirmFound uses this memory for each key that it settles.
}

// foundRead is what a scan has read at one key.
type foundRead struct {
	content  engine.Fingerprint
	at       int64
	findings *Findings
}

// confirmsAtOnce queues a key that differs for Ready.Found if it may bypass Unsettled, and reports whether it did.
func (m *Map) confirmsAtOnce(seen *engine.Sighting) bool {
	if !m.NoRecords || !m.IsPlain() || m.Unsettled.Find(seen.Key) != nil {
		return false
	}
	read := foundRead{content: m.Values.Fingerprint(seen.Content), at: seen.At}
	if m.scan != nil {
		m.scan.Differed++
		read.findings = m.scan.findings
	}
	m.found.keys = append(m.found.keys, seen.Key...)
	m.found.reads = append(m.found.reads, read)
	return true
}

// differing returns how many keys wait for a lookup.
func (m *Map) differing() int { return m.Unsettled.Len() + len(m.found.reads) }

// ask returns the keys for Ready.Found.
func (f *found) ask() []string {
	all := string(f.keys)
	size := len(f.keys) / len(f.reads)
	f.asked = f.asked[:0]
	for i := range f.reads {
		f.asked = append(f.asked, all[i*size:][:size])
	}
	return f.asked
}

// ConfirmFound takes the results of the lookups of Ready.Found, with nil for an unreadable key. A
// key whose lookup agrees with the earlier read is settled. Any other key becomes unsettled. wall
// converts boot time to wall time.
func (m *Map) ConfirmFound(lookups [][]engine.Content, now int64, wall func(boot int64) int64) {
	f := &m.found
	size := len(f.keys) / len(f.reads)
	keyAt := func(i int) []byte { return f.keys[i*size:][:size] }
	for i, read := range f.reads {
		if i%engine.PrefetchKeys == 0 {
			m.Prefetch(len(f.reads)-i, func(j int) []byte { return keyAt(i + j) })
		}
		key, kernel := keyAt(i), lookups[i]
		isConfirmed := len(kernel) == 1 && m.Values.Fingerprint(kernel[0]) == read.content && m.Unsettled.Find(key) == nil
		u := &f.confirmed
		if isConfirmed {
			*u = engine.UnsettledKey{Lookup: &kernel[0], LookupAt: now}
		} else {
			u = m.Unsettled.Add(key, now)
		}
		u.Differed, u.Read, u.ReadAt = true, read.content, read.at
		read.findings.add(u)
		if isConfirmed {
			m.SettleKey(key, u, now, wall)
		}
	}
	clear(f.asked)
	f.keys = f.keys[:0]
	f.reads = f.reads[:0]
}
