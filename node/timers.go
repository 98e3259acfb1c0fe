package node

import (
	"cmp"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Some programs start a bpf_timer when they insert an element, and it ends the element. A host without the packets of a
// connection must not end it. So with MapOptions.Timer, the agent stops the timer of each element that it writes. It runs again
// when the packets come here:
//
//   - when a program of this host starts it, which a scan then sees (askTimers),
//   - when a program of this host changes the element in place,
//   - with ApplyTakeover, when this host carries all traffic.
//
// The kernel knows which timers run, so nothing has to be remembered. What a timer does is in mapwatch.Timers.

// timers are those of the elements of one kernel map.
type timers struct {
	mapwatch.Timers
	due map[string]bool // keys, in host form
	err error           // why these have no timer yet

	unasked error // why the latest askTimers may have missed a use
}

// openTimers returns nil if c has no Timer.
func openTimers(c MapConfig, m mapwatch.Map, value layout.Layout) (*timers, error) {
	if c.Timer == 0 {
		return nil, nil
	}
	t, err := m.Timers(c.Timer, value)
	if err != nil {
		return nil, err
	}
	return &timers{Timers: t, due: make(map[string]bool)}, nil
}

// tendTimers stops and starts timers after r was carried out. Those that the kernel has no
// memory for stay due. active: this host carries all traffic.
func (b *binding) tendTimers(r reconcile.Ready, active bool) {
	m := b.translation()
	if m == nil || m.timers == nil {
		return
	}
	t := m.timers
	var stop [][]byte
	for i := range r.Write {
		op := &r.Write[i]
		own, err := m.hostKey(op.Key)
		switch {
		case err != nil || op.Err != nil:
		case op.Delete:
			t.Forget(own)
		case active:
			t.due[string(own)] = true
		case b.Apply == ApplyTakeover:
		case b.Owns(op.Key): // it came back after a reboot
			t.due[string(own)] = true
		default:
			stop = append(stop, own)
			delete(t.due, string(own))
		}
	}
	if len(stop) > 0 {
		_ = t.Stop(stop) // else the next scan does it, or takes the element for one in use
	}
	for _, own := range b.hostKeys(r.Used) {
		t.due[string(own)] = true
	}
	if adopted := b.hostKeys(r.Adopted); len(adopted) > 0 && t.Restart(adopted) != nil {
		for _, own := range adopted { // only those can have failed that had no timer
			t.due[string(own)] = true
		}
	}
	if len(t.due) > 0 {
		keys := make([][]byte, 0, len(t.due))
		for key := range t.due {
			keys = append(keys, []byte(key))
		}
		if t.err = t.Start(keys); t.err == nil {
			clear(t.due)
		}
	}
	for _, slot := range r.Save {
		if e, known := b.Store.At(slot); known && e.Deleted {
			if own, err := m.hostKey(e.Key); err == nil {
				t.Forget(own)
				delete(t.due, string(own))
			}
		}
	}
	if len(t.due) == 0 {
		t.err = nil
	}
}

// hostKeys returns the keys that some entries have in the kernel map.
func (b *binding) hostKeys(slots []crdt.Slot) (keys [][]byte) {
	for _, slot := range slots {
		if e, known := b.Store.At(slot); known {
			if own, err := b.translation().hostKey(e.Key); err == nil {
				keys = append(keys, own)
			}
		}
	}
	return keys
}

// askTimers finds the elements among some whose timers a program has started.
func (n *observer) askTimers(b *binding, keys int, keyAt func(i int) []byte) {
	m := b.translation()
	if m == nil || m.timers == nil {
		return
	}
	now := n.kernel.Now()
	wall := n.wall(now)
	var shared, host [][]byte
	for i := range keys {
		key := keyAt(i)
		if !b.AsksTimer(key) {
			continue
		}
		if own, err := m.hostKey(key); err == nil {
			shared, host = append(shared, key), append(host, own)
		}
	}
	if len(host) == 0 {
		return
	}
	running, err := m.timers.Running(host)
	for _, i := range running {
		b.TimerRuns(shared[i], wall, now)
	}
	m.timers.unasked = err
}

// noteTimed notes a use of the elements among some that show none until their timer ends them.
func (n *observer) noteTimed(b *binding, keys int, keyAt func(i int) []byte) {
	if b.Keeps == "" {
		return
	}
	by := crdt.Version{Time: crdt.Timestamp{Wall: n.wall(n.kernel.Now())}, Member: n.config.Node}
	for i := range keys {
		if slot, used := b.InUseUntilTimer(keyAt(i)); used {
			n.used = append(n.used, use{usedElement{b, slot}, by})
		}
	}
}

// timerError says why elements have no timer that should have one.
func (b *binding) timerError() error {
	if m := b.translation(); m != nil && m.timers != nil {
		return cmp.Or(m.timers.err, m.timers.unasked)
	}
	return nil
}
