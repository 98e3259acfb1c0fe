package reconcile

// A difference that a scan has found counts only once a lookup has confirmed it, and all of the
// hooks' records from before that lookup have arrived. Without hooks, there are no records to wait
// for. In a plain map, the caller then looks the keys up in the same iteration (Ready.Found), and
// they are settled by the usual rules without ever being queued in Unsettled.

// found holds the differences that wait for ConfirmFound.
type found struct {
	keys  []byte // keys has the keys of reads, end to end.
	reads []foundRead
	asked []string // asked is the latest Ready.Found.
}

// foundRead is what a scan has read at one key.
type foundRead struct {
	scanRead
	findings *Findings
}

// confirmsAtOnce queues a key for Ready.Found if it may bypass Unsettled, and reports whether it did.
// The argument kernel is what a scan has read at the key, at the boot time at. findings may be nil.
func (m *Map) confirmsAtOnce(key []byte, kernel Content, at int64, findings *Findings) bool {
	if !m.NoRecords || !m.IsPlain() || m.Unsettled.find(key) != nil {
		return false
	}
	f := &m.found
	f.keys = append(f.keys, key...)
	f.reads = append(f.reads, foundRead{scanRead{m.Values.fingerprint(kernel), at}, findings})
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
func (m *Map) ConfirmFound(lookups [][]Content, now int64, wall func(boot int64) int64) {
	f := &m.found
	var u unsettledKey
	for i, key := range f.asked {
		if i%PrefetchKeys == 0 {
			m.Prefetch(len(f.asked)-i, func(j int) []byte { return f.keys[(i+j)*len(key):][:len(key)] })
		}
		read := &f.reads[i]
		kernel := lookups[i]
		if len(kernel) == 1 && m.Values.fingerprint(kernel[0]) == read.content && m.Unsettled.keys[key] == nil {
			u = unsettledKey{scan: scanDiffers, scanned: &read.scanRead, lookup: &kernel[0], lookupAt: now}
			read.findings.add(&u)
			m.settleKey(key, &u, now, wall)
			continue
		}
		doubtful := m.Unsettled.add([]byte(key), now)
		doubtful.scan = scanDiffers
		doubtful.scanned = new(read.scanRead)
		read.findings.add(doubtful)
	}
	clear(f.asked)
	f.keys = f.keys[:0]
	f.reads = f.reads[:0]
}
