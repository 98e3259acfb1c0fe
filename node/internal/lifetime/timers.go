package lifetime

import (
	"cmp"
	"context"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

// Some programs start a bpf_timer when they insert an element, and the timer deletes the element. A
// host without the packets of a connection must not delete it. So with MapOptions.Timer, the agent
// stops the timer of each element that it writes. The timer runs again when the packets reach this
// host:
//
//   - when a program of this host starts the timer, which timers.poll sees during a scan,
//   - when a program of this host changes the element in place,
//   - with ApplyTakeover, when this host carries all traffic.
//
// The kernel knows which timers run, so nothing has to be remembered. What a timer does is in
// mapwatch.Timers.

// timers is the feature that runs each bpf_timer only on the host that has the packets.
type timers struct {
	host   feature.Host
	links  *linkFollower
	active func(m *feature.Map) bool // active reports whether this host carries all traffic of the map.
}

func (f *timers) Subscribe(on *feature.Hooks) {
	on.Executed.Add(f.follow)
	on.LookingUp.Add(func(m *feature.Map, keys []string) {
		// Checking whether a timer runs marks its element in an LRU map as used, which delays
		// eviction. That does no harm here: of these keys, poll checks only those whose delete is
		// pending, and they are deleted unless they are in use.
		f.poll(m, len(keys), func(i int) []byte { return []byte(keys[i]) }, func([]byte) bool { return true })
	})
	// A packet can start a timer without changing any byte that a read returns.
	on.NeedsFullScan.Add(func(m *feature.Map) bool { return m.Translation().ManagedTimers() != nil })
	on.Scanning.Add(f.scanning)
	on.Fault.Add(f.fault)
}

// scanning returns the hooks that check, during a scan, which stopped timers a program has started
// again. Such a timer shows that the connection's packets reach this host.
func (f *timers) scanning(m *feature.Map) feature.ScanHooks {
	t := m.Translation().ManagedTimers()
	if t == nil {
		return feature.ScanHooks{}
	}
	var armed func(key []byte) bool
	var err error
	first := !t.Scanned && m.IdleTimeout > 0
	var stopped [][]byte
	hooks := feature.ScanHooks{Compared: func(c scan.Chunk) {
		t.Unread = err
		if armed != nil {
			if first {
				stopped = append(stopped, m.Translation().FindStopped(m.State, c, armed, f.host.Now())...)
			}
			f.poll(m, c.Len, c.Key, armed)
		}
		f.links.noteTimerUses(m, c)
	}, Done: func() {
		t.Scanned = true
		m.Translation().ConfirmStopped(m.State, stopped)
	}}
	switch {
	case m.Apply == option.ApplyTakeover: // Timers run on the active host and not on the standby, so nothing needs polling.
	case first || m.Shape.Evicts():
		hooks.Read = func(context.Context, scan.Chunk) {
			if armed == nil && err == nil {
				armed, err = t.Armed()
			}
		}
	default: // Checking a timer marks its element as used, which matters only in an LRU map. So check every element's timer.
		armed = func([]byte) bool { return true }
	}
	return hooks
}

// follow stops or starts the timers of the elements that the agent has just written, and starts
// those of the elements that packets use on this host. If the kernel has no memory for a timer, a
// later call tries again.
func (f *timers) follow(m *feature.Map, r reconcile.Ready) {
	t := m.Translation().ManagedTimers()
	if t == nil {
		return
	}
	fields := m.Translation()
	active := f.active(m)
	var stop [][]byte
	for i := range r.Write {
		op := &r.Write[i]
		own, err := fields.HostKey(op.Key)
		switch {
		case err != nil || op.Err != nil:
		case op.Delete:
			t.Forget(own)
		case active:
			t.Due[string(own)] = true
		case m.Apply == option.ApplyTakeover:
		case m.State.Conns.Owners.Owns(op.Key): // The agent has restored this host's own element after a reboot.
			t.Due[string(own)] = true
		default:
			stop = append(stop, own)
			delete(t.Due, string(own))
		}
	}
	if len(stop) > 0 {
		_ = t.Stop(stop) // If Stop fails, the next scan either stops the timer or treats its element as in use.
	}
	for _, own := range fields.HostKeysOf(m.State.Store, r.Used) {
		t.Due[string(own)] = true
	}
	// An element is adopted if it belonged to another host and is now in use here, so its timer may
	// be stopped. This is unrelated to the adopted dependents of references.go, whose reference
	// counts the agent corrects.
	if adopted := fields.HostKeysOf(m.State.Store, r.Adopted); len(adopted) > 0 && t.Restart(adopted) != nil {
		// Restart can fail only for elements that had no timer. Queue the elements, so that Start
		// tries again below.
		for _, own := range adopted {
			t.Due[string(own)] = true
		}
	}
	if len(t.Due) > 0 {
		keys := make([][]byte, 0, len(t.Due))
		for key := range t.Due {
			keys = append(keys, []byte(key))
		}
		t.Err = t.Start(keys)
		if t.Err == nil {
			clear(t.Due)
		}
	}
	for _, slot := range r.Save {
		if e, known := m.State.Store.At(slot); known && e.Deleted {
			if own, err := fields.HostKey(e.Key); err == nil {
				t.Forget(own)
				delete(t.Due, string(own))
			}
		}
	}
	if len(t.Due) == 0 {
		t.Err = nil
	}
}

// poll finds out which of the given elements have a running timer, and reports those to the map as
// in use on this host. It checks only the elements that Conns.AsksTimer selects, such as copies of
// other hosts' elements. The function armed is a further filter: it gets a key in host form, as
// programs see it, and returns false if the element need not be checked.
func (f *timers) poll(m *feature.Map, keys int, keyAt func(i int) []byte, armed func(key []byte) bool) {
	fields := m.Translation()
	t := fields.ManagedTimers()
	if t == nil {
		return
	}
	now := f.host.Now()
	wall := f.host.Wall(now)
	var shared, host [][]byte
	for i := range keys {
		key := keyAt(i)
		if !m.State.Conns.AsksTimer(key) {
			continue
		}
		if own, err := fields.HostKey(key); err == nil && armed(own) {
			shared = append(shared, key)
			host = append(host, own)
		}
	}
	if len(host) == 0 {
		return
	}
	running, err := t.Running(host)
	for _, i := range running {
		m.State.Conns.TimerRuns(shared[i], wall, now)
	}
	t.Unasked = err
}

// fault says why elements in use may lack a running timer, or returns nil.
func (*timers) fault(m *feature.Map) error {
	if t := m.Translation().ManagedTimers(); t != nil {
		if err := cmp.Or(t.Err, t.Unasked, t.Unread); err != nil {
			return fmt.Errorf("elements in use here may have no timer yet: %w", err)
		}
	}
	return nil
}
