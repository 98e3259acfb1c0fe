package sample

import (
	"cmp"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Life summarizes how the elements of a map were inserted, used and deleted while it was sampled.
type Life struct {
	Born, Gone int           // Born and Gone count the elements that were inserted and deleted.
	Used       int           // Used counts the elements in which programs changed only Time and Local fields.
	Changed    int           // Changed counts the elements in which programs changed other bytes.
	Counts     bool          // Counts is true if the values consist only of Time and Local fields.
	Timeout    time.Duration // Timeout is the shortest idle timeout that was observed or is in the code, or 0 if unknown.
	Longest    time.Duration // Longest is the longest idle timeout that the code or several elements show, or 0.
	InCode     time.Duration // InCode is the longest timeout in the code, or 0 if the code shows none.
	byTimer    bool          // byTimer is true if each element has a bpf_timer that deletes it.
	Idle       time.Duration // Idle is the longest observed idle time or timeout in the code, or 0 if unknown.
	Refreshed  bool          // Refreshed is true if programs update a Time or Local field in existing elements.
}

// soon is the idle time up to which a delete is not taken for a timeout. The last use has then
// caused the delete, as the last packet of a connection does.
const soon = 3 * time.Second

// Life summarizes the samples, given the advised fields.
func (w *Watched) Life(a Advice) Life {
	l := Life{Refreshed: w.refreshed(a), Born: w.inserted / max(w.CPUs, 1), Gone: w.deleted / max(w.CPUs, 1)}
	s, err := w.compile(a.Fields...)
	if err != nil {
		return l
	}
	for _, after := range w.timeouts(a) {
		l.Timeout = min(cmp.Or(l.Timeout, after), after)
		l.Longest = max(l.Longest, after)
		l.Idle = max(l.Idle, after)
	}
	l.InCode = l.Longest
	l.byTimer = HasTimer(w.Value.Layout) && Does(w.Uses, code.DeletesByTimer)
	var timedOut []time.Duration
	l.Counts = len(w.elements) > 0
	for _, e := range w.elements {
		l.Counts = l.Counts && s.Value.Alike(e.last(), make([]byte, w.Value.Bytes))
		used := false
		changed := false
		for i := 1; i < len(e.values); i++ {
			alike := s.Value.Alike(e.values[i-1].value, e.values[i].value)
			used = used || alike
			changed = changed || !alike
		}
		switch {
		case changed:
			l.Changed++
		case used:
			l.Used++
		}
		last, known := e.lastUse(&s.Value, w.until)
		if !known && (len(e.values) <= FewElements || HasTimer(w.Value.Layout)) {
			continue
		} else if !known { // No timestamp shows the last use, but packets changed other bytes repeatedly.
			last = e.values[len(e.values)-1].from
		}
		idle := time.Duration(e.seen - last)
		l.Idle = max(l.Idle, idle)
		if e.deleted && idle > soon {
			l.Timeout = min(cmp.Or(l.Timeout, idle), idle)
			timedOut = append(timedOut, idle)
		}
	}
	if len(timedOut) >= FewElements {
		l.Longest = max(l.Longest, slices.Max(timedOut))
	}
	return l
}

// lastUse returns when programs last set a time of the element. A time that was in the future when
// it was read is an expiry, so the moment of the change counts instead.
func (e *element) lastUse(value *schema.Part, until int64) (last int64, known bool) {
	last, known = value.LatestTime(e.last(), until)
	if r := e.values[len(e.values)-1]; known && r.from != 0 && last > r.to+int64(soon) {
		return r.from, true
	}
	return last, known
}

// usualTimeout is the guess for a program's longest timeout: that of established TCP connections in
// most NATs.
const usualTimeout = 2 * time.Hour

// IdleTimeout returns the longest time for which the program keeps an idle element. It is a guess
// unless a bpf_timer ends every element. Any other timeout, observed or in the code, is only a
// lower bound: the program may delete datagram flows after seconds, and leave streams to a daemon
// that keeps them for hours.
func (l Life) IdleTimeout() (timeout time.Duration, known bool) {
	if !l.byTimer {
		return GuessTimeout(l.Idle), false
	}
	return l.unlessOutlived(l.InCode)
}

// LongestTimeout is like IdleTimeout, but trusts any timeout that was observed or is in the code.
func (l Life) LongestTimeout() (timeout time.Duration, known bool) {
	return l.unlessOutlived(l.Longest)
}

func (l Life) unlessOutlived(found time.Duration) (timeout time.Duration, known bool) {
	if found == 0 || l.Idle > found+found/2+soon {
		return GuessTimeout(l.Idle), false
	}
	return (l.Longest + time.Second - 1).Truncate(time.Second), true
}

// GuessTimeout returns a generous timeout for a program that has kept an element idle for this long.
func GuessTimeout(idle time.Duration) time.Duration {
	return max(usualTimeout, (2 * idle).Truncate(time.Hour))
}

// timeouts returns the timeouts that the code applies to the advised Time fields, or sets in a
// bpf_timer. It leaves out very short timeouts, which belong to rate limits.
func (w *Watched) timeouts(a Advice) (all []time.Duration) {
	if !a.HasKind(schema.Time) && Does(w.Uses, code.DeletesByTimer) {
		// The delay of the bpf_timer is the timeout only if the element has no timestamp. With a
		// timestamp, the timer might merely schedule a periodic check of that timestamp.
		for _, u := range w.Uses {
			if u.Does == code.TimesOut && u.Key {
				if u.After == 0 {
					return nil
				}
				all = append(all, max(u.After, soon))
			}
		}
	}
	for _, of := range words("value", w.Value) {
		at := slices.IndexFunc(a.Fields, func(f Advised) bool { return f.Name == of.name && f.Kind == schema.Time })
		if at < 0 || a.Fields[at].present && w.evidence(of).ends {
			// The number is no timestamp, or it holds the current time although the code adds a
			// constant to the clock. In the second case, the constant is part of the program's own
			// clock, and not a timeout.
			continue
		}
		for _, u := range w.Uses {
			if u.Does == code.TimesOut && isOfValueWord(u, of) && u.After > soon {
				all = append(all, u.After)
			}
		}
	}
	return all
}
