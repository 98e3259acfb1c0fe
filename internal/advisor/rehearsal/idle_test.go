package rehearsal

import (
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node/status"
)

func (m *fakeMap) Idle(e crdt.Entry) (time.Duration, bool) {
	idle, known := m.idle[id(e.Key)]
	return idle, known
}

// TestIdle checks for a question if the owner keeps an idle connection much longer than the
// configured timeout, and checks the line that the question offers.
func TestIdle(t *testing.T) {
	const long = 10 * time.Minute
	partner := func(idle time.Duration) func(*fakeView, *fakeMap) {
		return func(v *fakeView, _ *fakeMap) {
			v.host.Maps = nil
			out, in := v.add(t, "flows", 1, "replies"), v.add(t, "replies", 1, "flows")
			out.IdleTimeout, out.idle, in.idle = time.Minute, map[uint32]time.Duration{0: long}, map[uint32]time.Duration{0: idle}
		}
	}
	for name, test := range map[string]struct {
		change func(*fakeView, *fakeMap)
		want   string
	}{
		"too short":              {func(*fakeView, *fakeMap) {}, "idle-timeout: 2h"},
		"idle for hours":         {func(_ *fakeView, m *fakeMap) { m.idle[1] = 5 * time.Hour }, "idle-timeout: 10h"},
		"answered":               {func(_ *fakeView, m *fakeMap) { m.IdleTimeout = 2 * time.Hour }, ""},
		"a short timer":          {func(_ *fakeView, m *fakeMap) { m.IdleTimeout, m.Timer = 2*time.Hour, time.Minute }, "timer: 2h"},
		"a slow cleanup":         {func(_ *fakeView, m *fakeMap) { m.idle[1] = 2 * time.Minute }, ""},
		"no idle-timeout":        {func(_ *fakeView, m *fakeMap) { m.IdleTimeout = 0 }, ""},
		"passed deadlines":       {func(_ *fakeView, m *fakeMap) { m.idle[0] = -time.Minute }, ""},
		"a clock that is behind": {func(v *fakeView, _ *fakeMap) { v.there.ClockOffset = -long }, ""},
		"a dead owner":           {func(v *fakeView, _ *fakeMap) { v.there.State = gossip.StateDead }, ""},
		"a kept map":             {func(v *fakeView, _ *fakeMap) { v.add(t, "keepers", 1, "flows") }, ""},
		"one busy direction":     {partner(0), ""},
		"two idle directions":    {partner(long), "idle-timeout: 2h"},
	} {
		v := newView()
		m := v.add(t, "flows", 3, "")
		m.IdleTimeout, m.idle = time.Minute, map[uint32]time.Duration{1: long}
		test.change(v, m)
		_, r := v.summary(t)
		Revise(&r, nil, v.host.Maps) // An audit by root must not drop the question.
		var lines []string
		for _, q := range r.Questions {
			lines = append(lines, q.Settings...)
		}
		if got := strings.Join(lines, ", "); got != test.want || (r.Verdict == status.VerdictCannotTell) != (got != "") {
			t.Errorf("%s: %s with %q, want %q", name, r.Verdict, got, test.want)
		}
	}
}
