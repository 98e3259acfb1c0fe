package chaos

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// audit remembers the first change that a host's agents make to a connection of a twin. A wrong
// write harms a packet only if a client or a port returns, so the audit finds many more faults than
// the packets do.
type audit struct {
	log   *slog.Logger // It gets every change.
	first atomic.Pointer[string]
}

// note records that the agent has done something to an element.
func (a *audit) note(m mapwatch.Map, did string, key []byte) {
	if table, twin := strings.CutPrefix(m.Shape().Target, twinPin); twin && table != twinUsers {
		change := fmt.Sprintf("%s %s %x", did, table, key)
		a.log.Debug("the agent " + change)
		a.first.CompareAndSwap(nil, &change)
	}
}

// applied records the writes that have changed a map.
func (a *audit) applied(m mapwatch.Map, ops []mapwatch.Op) {
	for _, op := range ops {
		switch {
		case op.Err != nil, op.Delete && op.Missing:
		case op.Delete:
			a.note(m, "deleted", op.Key)
		default:
			a.note(m, "wrote", op.Key)
		}
	}
}

// fakeTimers are the methods of the fake kernel's timers.
type fakeTimers interface {
	mapwatch.Timers
	Armed() (func(key []byte) bool, error)
}

// auditedTimers records the calls that replace a program's timer. Start leaves such a timer alone.
type auditedTimers struct {
	fakeTimers
	m *gatedMap
}

func (m *gatedMap) Timers(idle time.Duration, value layout.Layout) (mapwatch.Timers, error) {
	timers, err := m.Map.Timers(idle, value)
	if err != nil {
		return nil, err
	}
	return auditedTimers{timers.(fakeTimers), m}, nil
}

func (t auditedTimers) note(did string, keys [][]byte) {
	for _, key := range keys {
		if _, err := t.m.Map.Lookup(key); err == nil {
			t.m.gate.audit.note(t.m, did, key)
		}
	}
}

func (t auditedTimers) Restart(keys [][]byte) error {
	t.note("restarted the timer of", keys)
	return t.fakeTimers.Restart(keys)
}

func (t auditedTimers) Stop(keys [][]byte) error {
	t.note("stopped the timer of", keys)
	return t.fakeTimers.Stop(keys)
}

func (t auditedTimers) Running(keys [][]byte) ([]int, error) {
	t.note("replaced the timer of", keys)
	return t.fakeTimers.Running(keys)
}

// auditedTally records additions to counters.
type auditedTally struct {
	mapwatch.Tally
	m *gatedMap
}

func (m *gatedMap) Tally(counters []mapwatch.Counter, value layout.Layout) (mapwatch.Tally, error) {
	tally, err := m.Map.Tally(counters, value)
	if err != nil {
		return nil, err
	}
	return auditedTally{tally, m}, nil
}

func (t auditedTally) Exchange(ops []mapwatch.TallyOp) {
	t.Tally.Exchange(ops)
	for _, op := range ops {
		if op.Err == nil && slices.ContainsFunc(op.Others, func(n uint64) bool { return n != 0 }) {
			t.m.gate.audit.note(t.m, "added to", op.Key)
		}
	}
}
