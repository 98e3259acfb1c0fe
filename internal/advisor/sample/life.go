package sample

import (
	"cmp"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// Life is how the elements of a map were inserted, used and deleted while it was sampled.
type Life struct {
	Born, Gone int           // elements that were inserted, and deleted
	Used       int           // elements in which programs changed nothing but Time and Local fields
	Changed    int           // elements in which programs changed other bytes
	Counts     bool          // values have nothing but Time and Local fields
	Timeout    time.Duration // the shortest idle time after which an element was deleted, or the code deletes one; 0: not known
	Longest    time.Duration // the longest such time, if the code or several elements show it; else 0
	InCode     time.Duration // the longest timeout in the code; 0: it shows none
	byTimer    bool          // each element has a bpf_timer that deletes it
	Idle       time.Duration // the longest time since the last use, or the longest such timeout; 0: not known
	Refreshed  bool          // programs update a Time or Local field in existing elements
}

// An element that is deleted within soon after its last use did not time out: that use ended it, as the last
// packet of a connection does.
const soon = 3 * time.Second

// Life summarizes the samples, given the fields of a.
func (w *Watched) Life(a Advice) Life {
	l := Life{Refreshed: w.refreshed(a), Born: w.inserted / max(w.CPUs, 1), Gone: w.deleted / max(w.CPUs, 1)}
	s, err := w.compile(a.Fields...)
	if err != nil {
		return l
	}
	for _, after := range w.timeouts(a) {
		l.Timeout, l.Longest, l.Idle = min(cmp.Or(l.Timeout, after), after), max(l.Longest, after), max(l.Idle, after)
	}
	l.InCode, l.byTimer = l.Longest, HasTimer(w.Value.Layout) && Does(w.Uses, code.DeletesByTimer)
	var timedOut []time.Duration
	l.Counts = len(w.elements) > 0
	for _, e := range w.elements {
		l.Counts = l.Counts && s.Value.Alike(e.last(), make([]byte, w.Value.Bytes))
		used, changed := false, false
		for i := 1; i < len(e.values); i++ {
			alike := s.Value.Alike(e.values[i-1].value, e.values[i].value)
			used, changed = used || alike, changed || !alike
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
		} else if !known { // packets changed something else again and again
			last = e.values[len(e.values)-1].from
		}
		idle := time.Duration(e.seen - max(last, e.keptAt))
		l.Idle = max(l.Idle, idle)
		if e.deleted && idle > soon {
			l.Timeout, timedOut = min(cmp.Or(l.Timeout, idle), idle), append(timedOut, idle)
		}
	}
	if len(timedOut) >= FewElements {
		l.Longest = max(l.Longest, slices.Max(timedOut))
	}
	return l
}

// lastUse returns when programs last set a time of the element. A time that was in the future when it was read is an
// expiry, so the moment of the change counts instead.
func (e *element) lastUse(value *schema.Part, until int64) (last int64, known bool) {
	last, known = schema.LatestTime(value, e.last(), until)
	if r := e.values[len(e.values)-1]; known && r.from != 0 && last > r.to+int64(soon) {
		return r.from, true
	}
	return last, known
}

// NoteKeeper makes Life count a use of an element of k as a use of the element of w that it refers to, because programs
// keep both directions of a connection while either has packets. a has the fields of k. NoteKeeper does nothing if k is a
// per-CPU map, or if k.Key or a does not fit its types. The agent does not call it, but programs get a Watched from node.Study.
func (w *Watched) NoteKeeper(k Keeper, a Advice) {
	r, err := schema.CompileReference(k.Key, k.Watched.Key, k.Value)
	s, wrong := k.compile(a.Fields...)
	if err != nil || wrong != nil || k.CPUs > 0 {
		return
	}
	for key, e := range k.elements {
		if to := w.elements[string(r.Append(nil, []byte(key), e.last()))]; to != nil {
			if last, known := e.lastUse(&s.Value, k.until); known {
				to.keptAt = max(to.keptAt, last)
			}
		}
	}
}

// usualTimeout is the guess for a program's longest timeout: that of established TCP connections in most NATs.
const usualTimeout = 2 * time.Hour

// IdleTimeout returns the longest time for which the program keeps an idle element. It is a guess unless a bpf_timer
// ends every element. Any other timeout, observed or in the code, is only a lower bound: the program may delete
// datagram flows after seconds, and leave streams to a daemon that keeps them for hours.
func (l Life) IdleTimeout() (timeout time.Duration, known bool) {
	if !l.byTimer {
		return GuessTimeout(l.Idle), false
	}
	return l.unlessOutlived(l.InCode)
}

// LongestTimeout is IdleTimeout, but it trusts any timeout that was observed or is in the code.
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

// timeouts returns after how long programs take the Time fields of a for expired. It leaves out very short times,
// which belong to rate limits.
func (w *Watched) timeouts(a Advice) (all []time.Duration) {
	if !a.HasKind(schema.Time) && Does(w.Uses, code.DeletesByTimer) { // else the timer may only say when to compare a time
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
		if at < 0 || a.Fields[at].present && w.evidence(of).ends { // what programs add is part of their clock
			continue
		}
		for _, u := range w.Uses {
			if u.Does == code.TimesOut && !u.Key && u.At == of.at && u.Bytes == of.bytes && u.After > soon {
				all = append(all, u.After)
			}
		}
	}
	return all
}
