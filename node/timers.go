package node

import (
	"errors"
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Some programs start a bpf_timer when they insert an element, and it ends the element. Elements that
// the agent wrote have none at first, because a host without the packets of a connection must not end
// it. With MapOptions.Timer, they get one when the packets come here:
//
//   - when a program of this host changes the element in place,
//   - with ApplyTakeover, when this host carries all traffic.
//
// An element that has a timer keeps it, so nothing has to be remembered. What the timer does is in
// mapwatch.Timers.

// timers are those of the elements of one kernel map.
type timers struct {
	mapwatch.Timers
	due map[string]bool // keys, in host form
	err error           // why these have no timer yet
}

// openTimers returns nil if c has no Timer.
func (c MapConfig) openTimers(m mapwatch.Map, value layout.Layout) (*timers, error) {
	if c.Timer == 0 {
		return nil, nil
	}
	t, err := m.Timers(c.Timer, value)
	if err != nil {
		return nil, err
	}
	return &timers{Timers: t, due: make(map[string]bool)}, nil
}

// tendTimers starts the timers that are due after r was carried out. Those that the kernel has no
// memory for stay due. active: this host carries all traffic.
func (b *binding) tendTimers(r reconcile.Ready, active bool) {
	m := b.translation()
	if m == nil || m.timers == nil {
		return
	}
	t := m.timers
	start := func(key []byte) {
		if own, err := m.schema.Key.Host(nil, key, nil, m.view.host.Load()); err == nil {
			t.due[string(own)] = true
		}
	}
	for _, slot := range r.Used {
		if e, known := b.Store.At(slot); known {
			start(e.Key)
		}
	}
	if active {
		for i := range r.Write {
			if op := &r.Write[i]; !op.Delete && op.Err == nil {
				start(op.Key)
			}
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
			if own, err := m.schema.Key.Host(nil, e.Key, nil, m.view.host.Load()); err == nil {
				t.Forget(own)
				delete(t.due, string(own))
			}
		}
	}
	if len(t.due) == 0 {
		t.err = nil
	}
}

// timerError says why elements have no timer that should have one.
func (b *binding) timerError() error {
	if m := b.translation(); m != nil && m.timers != nil {
		return m.timers.err
	}
	return nil
}

// checkTimer returns what is wrong with Timer beside other options.
func (o MapOptions) checkTimer() error {
	switch {
	case o.Timer == 0:
	case o.Timer < expireRefreshes*o.Refresh:
		return fmt.Errorf("timer %s: want at least %d times refresh, %s, or elements in use on another host would go", o.Timer, expireRefreshes, expireRefreshes*o.Refresh)
	case o.Direction == DirectionSend:
		return errors.New("timer is for elements that the agent writes, and with direction=send it never writes to this host's map: leave one out")
	case o.Direction == DirectionReceive || o.Deletes == DeletesNone || o.Events == EventsUpdate:
		return errors.New("timer makes the kernel delete what is idle, and direction=receive, deletes=none and events=update keep deletes from going out: leave one out")
	case o.Deletes != DeletesNewest && o.Apply != ApplyTakeover:
		return errors.New("timer: a connection that has moved to another host would end everywhere when its timer here does: write deletes=newest")
	}
	return nil
}
