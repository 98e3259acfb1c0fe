package reconcile

import "time"

// A Renumbering is an element with a number, such as an interface index, that has lost its meaning on this host.
type Renumbering struct {
	Key, Value []byte // in shared form, as the element was read before
	Now        []byte // the value as it is read now

	IsEntry    bool // that is the entry, but for times and local fields
	Row        bool // the number selects a row of a table
	Reused     bool // the number has another meaning now
	Unresolved bool // a name in the entry has no number now
	NewKey     bool // the entry belongs under another key of the kernel map now
	AgentOnly  bool // no program writes the kernel map that has the element, see Options.Apart
}

// Renumbered queues the entry of an element to be written again, with this host's present numbers. That is no
// new version. It reports whether the caller must delete the element before the next Ready, because no write
// would replace it. The numbers last had their earlier meaning at since (wall).
//
// What a program of this host may have written with the present numbers stays as it is. So does what this host
// owns of a row that it no longer has: its programs work as they would without an agent. The next scan
// takes such an element for a change.
//
// HAZARD: a program writes a number that was just reused, and the agent has not read the table since. Other
// hosts then have the earlier meaning until that read and the scan after it.
func (m *Map) Renumbered(element Renumbering, since int64) (remove bool) {
	slot, known := m.Store.Find(element.Key)
	if !known || m.options.SendOnly {
		return false
	}
	e, _ := m.Store.At(slot)
	was, is := Content{true, element.Value}, Content{true, element.Now}
	m.Uses.reread(slot, was, is)
	ended := false // its entry has, and no program has used the element since
	if u := m.Unsettled.find(element.Key); u != nil && u.held == m.Values.heldFingerprint(was) {
		u.held, ended = m.Values.heldFingerprint(is), true
	}
	// A renamed interface still works, and its elements with it. Another row is another server, and on standby
	// no write would correct it.
	remove = element.Row && (element.Unresolved || ended || m.Standby.Idle() && m.Standby.inherited(e)) || element.NewKey && !element.Unresolved
	prior := absence
	if !remove && !element.NewKey && !element.AgentOnly {
		prior = m.Values.fingerprint(is)
	}
	if !element.IsEntry && m.keys.pending(slot) && m.keys.prior(slot) == m.Values.fingerprint(was) {
		m.keys.wait(slot, prior) // the entry waits to replace the element
		return remove
	}
	own := e.Version.Member == m.member && !(m.Standby.now && m.Standby.inherited(e))
	written := madeAt(e.Version)
	if element.Row && element.IsEntry && m.Values.later != nil { // without a record, only later times show that the element may be a new one
		later, _ := m.Values.later(element.Value, e.Value)
		written = max(written, later+int64(time.Second)) // times are rounded down
	}
	released := m.Standby.incoming && m.keys.last(usedHere, slot) == 0 // see Release
	stays := !element.IsEntry || own && (element.Row && element.Unresolved && !released || element.Reused && written >= since)
	if e.Deleted || stays && !element.AgentOnly {
		return false
	}
	m.keys.wait(slot, prior)
	m.keys.unset(slot, flagEvicted)
	m.Backlog.write(slot)
	return remove
}
