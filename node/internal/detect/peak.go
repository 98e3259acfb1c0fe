package detect

import "time"

// window is how long a peak collects delays before it starts afresh. It also keeps the previous
// window, so it forgets a delay after one to two windows.
const window = int64(5 * time.Second)

// peak is the longest delay of the last few seconds. The zero value has none.
type peak struct {
	index             int64 // index identifies the time window that the field current covers.
	current, previous time.Duration
}

// Observe notes a delay that has ended now.
func (p *peak) Observe(delay time.Duration, now int64) {
	p.advance(now)
	p.current = max(p.current, delay)
}

// Longest returns the longest recent delay, or 0.
func (p *peak) Longest(now int64) time.Duration {
	p.advance(now)
	return max(p.current, p.previous)
}

func (p *peak) advance(now int64) {
	switch index := now / window; {
	case index == p.index+1:
		*p = peak{index: index, previous: p.current}
	case index > p.index:
		*p = peak{index: index}
	}
}

// gaps measures the time between the ends of whole reads of a map. Each read visits the elements in
// the same order, so no element stays unread for much longer.
type gaps struct {
	ended int64
	last  time.Duration
	peak  peak
}

// Read notes that a read has ended now.
func (g *gaps) Read(now int64) {
	if g.ended != 0 {
		g.last = time.Duration(now - g.ended)
		g.peak.Observe(g.last, now)
	}
	g.ended = now
}

// Longest returns the longest recent time between two reads, or the time since the last read if
// that is longer. Until two reads have ended, no gap has been measured, and the result is at least
// the expected gap that the caller passes.
func (g *gaps) Longest(expected time.Duration, now int64) time.Duration {
	switch {
	case g.ended == 0:
		return expected
	case g.last != 0:
		expected = g.last
	}
	return max(expected, g.peak.Longest(now), time.Duration(now-g.ended))
}
