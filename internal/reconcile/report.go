package reconcile

import (
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// The reports read what the engine has done. No decision depends on them.

func (m *Map) reportRecord(s *engine.Sighting) {
	if s.Record.Kind == mapwatch.Evicted && s.Action != engine.HoldBack {
		m.Counters.Evicted++
	}
	if s.Holds == engine.HoldsEcho {
		m.Counters.Echoes++
	}
}

func (m *Map) reportLookup(s *engine.Sighting) {
	m.Counters.Settled++
	if s.Unsettled.Differed && s.Verdict != engine.VerdictNone {
		m.Counters.ScanFound++
	}
	if s.Verdict == engine.VerdictWrite && s.Known {
		m.Counters.SettleWrites++
	}
	if policy.UndoesDelete(s) && !s.Deferred {
		m.Counters.Undeleted++
	}
	if note := engine.Note[findingsNote](s.Unsettled); note != nil {
		note.settled(s)
	}
}

func (m *Map) reportChange(c *engine.Change) {
	switch c.Cause {
	case engine.ByProgram:
		m.reportLocal(c)
	case engine.ByOperator:
		m.Counters.Local++
		m.Out.Announce(c.Slot)
		m.Fights.note(c) // A script can fight as a program does.
	case engine.ByMember:
		if m.hasConns && m.Conns.IsExpiry(c) {
			m.Counters.Expired++
		} else {
			m.Counters.Remote++
		}
	}
}

func (m *Map) reportLocal(c *engine.Change) {
	s := c.Sighting
	if s.Holds == engine.HoldsRewrite {
		m.Counters.Refreshed++
	} else {
		m.Counters.Local++
	}
	if s.Source == engine.FromLookup {
		m.Out.Announce(c.Slot)
		if s.Unsettled.Touched == 0 {
			m.Counters.SettleStamps++
		}
	}
	isUse := m.Values.Steady != nil && c.Base != engine.Absent && m.Grants.IsUse(engine.ContentOf(c.Was), s.Content)
	if !isUse {
		m.Fights.note(c)
	}
}

func (m *Map) reportWrite(w *engine.Write) {
	if w.Reason == engine.Refused {
		m.Counters.ApplyErrors++
	}
	if w.Op.Err != nil {
		return
	}
	m.Counters.Applied++
	v := m.Store.VersionAt(w.Slot)
	isBackdated := m.Grants.BringsUse(w.Slot) || v.Time.IsInUse() || (w.Op.Delete && m.Options.Connects())
	if w.Fresh && v.Member != m.Member && !isBackdated {
		m.Lags.arrived(v.Time.Wall, w.Wall)
	}
}
