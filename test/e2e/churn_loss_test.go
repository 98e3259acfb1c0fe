package e2e

import (
	"slices"
	"testing"
	"time"
)

// justBefore is how long before a kill TestChurn lets the writes be that the kill may confuse.
const justBefore = time.Second

// keyWrite is one write of a churn to a key.
type keyWrite struct {
	At    time.Time // by the clock of its host
	Value string    // empty for a delete
}

// agentKill says when the agent of a host was killed: between two readings of each host's clock.
type agentKill struct {
	host     int
	from, to [3]time.Time
	pinned   bool // the agent had --capture-pins
}

// explains reports whether the kill may have left a key with a value that is no host's last write,
// by the exception in docs/reference/state.md. writes has the latest writes of each host to the
// key, oldest first.
//
// The value must be a write of the killed agent's host, which made all its later writes just before
// the kill or after it. The next agent finds an update that was made after the kill, so the last
// one cannot be lost. Another host must have written the key just before the kill.
func (k agentKill) explains(value string, writes [3][]keyWrite) bool {
	own := writes[k.host]
	stayed := len(own) - 1
	for stayed >= 0 && own[stayed].Value != value {
		stayed--
	}
	if k.pinned || stayed < 0 || stayed == len(own)-1 {
		return false
	}
	first, last := own[stayed+1], own[len(own)-1]
	if first.At.Before(k.from[k.host].Add(-justBefore)) || last.At.After(k.to[k.host]) && last.Value != "" {
		return false
	}
	for host, others := range writes {
		near := func(w keyWrite) bool { return !w.At.Before(k.from[host].Add(-justBefore)) && !w.At.After(k.to[host]) }
		if host != k.host && slices.ContainsFunc(others, near) {
			return true
		}
	}
	return false
}

func TestKillExplains(t *testing.T) {
	at := func(ms int64) time.Time { return time.UnixMilli(1e6 + ms) }
	w := func(ms int64, value string) keyWrite { return keyWrite{at(ms), value} }
	const ahead = 60_000 // the clock of host 2
	kill := agentKill{host: 1, from: [3]time.Time{at(0), at(0), at(ahead)}, to: [3]time.Time{at(100), at(100), at(ahead + 100)}}
	other, own := []keyWrite{w(-300, "x")}, []keyWrite{w(-200, "a"), w(-100, "b")}
	for _, test := range []struct {
		what   string
		value  string
		writes [3][]keyWrite
		want   bool
	}{
		{"both hosts wrote just before the kill", "a", [3][]keyWrite{other, own}, true},
		{"each host has its own clock", "a", [3][]keyWrite{nil, own, {w(ahead-300, "x")}}, true},
		{"a delete stayed", "", [3][]keyWrite{other, {w(-5000, ""), w(-4000, "a"), w(-200, ""), w(-100, "b")}}, true},
		{"a delete after the kill was lost", "a", [3][]keyWrite{other, {w(-200, "a"), w(900, "")}}, true},
		{"no other host wrote", "a", [3][]keyWrite{nil, own}, false},
		{"the other host wrote long before", "a", [3][]keyWrite{{w(-1001, "x")}, own}, false},
		{"likewise, by a clock that is ahead", "a", [3][]keyWrite{nil, own, other}, false},
		{"the other host wrote after the kill", "a", [3][]keyWrite{{w(101, "x")}, own}, false},
		{"an old write was lost", "a", [3][]keyWrite{other, {w(-2000, "a"), w(-1001, "b"), w(-100, "c")}}, false},
		{"an update after the kill was lost", "a", [3][]keyWrite{other, {w(-200, "a"), w(101, "b")}}, false},
		{"an earlier write of the other host stayed", "x", [3][]keyWrite{{w(-300, "x"), w(-50, "y")}, own}, false},
		{"no host wrote the value", "z", [3][]keyWrite{other, own}, false},
		{"the killed agent's host did not write", "x", [3][]keyWrite{other}, false},
	} {
		if got := kill.explains(test.value, test.writes); got != test.want {
			t.Errorf("%s: got %t, want %t", test.what, got, test.want)
		}
		pinned := kill
		if pinned.pinned = true; pinned.explains(test.value, test.writes) {
			t.Errorf("%s: accepted with pins", test.what)
		}
	}
}
