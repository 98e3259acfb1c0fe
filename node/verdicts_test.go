package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// wantVerdicts checks that exactly these verdicts of a member are no, and that a finding has the text.
func wantVerdicts(t *testing.T, l *lasting, want finding.Severity, text string) {
	t.Helper()
	s, err := l.Status(t.Context())
	list := finding.OfStatus(s, time.Now())
	fit, _ := list.Verdict(finding.Unfit)
	var got finding.Severity
	for severity, yes := range map[finding.Severity]bool{finding.Unhealthy: s.Healthy, finding.NotReady: s.Ready, finding.Unfit: fit, finding.OutOfSync: s.InSync} {
		if !yes {
			got |= severity
		}
	}
	if err != nil || got != want || !strings.Contains(fmt.Sprint(list.Lines()), text) {
		t.Fatalf("%s: got %05b, want %05b and %q in %q: %v", s.Node, got, want, text, list.Lines(), err)
	}
}

// TestHandoverIsNoSplitBrain: both hosts are active during the command, and no member objects at any moment.
func TestHandoverIsNoSplitBrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, nil)
		third := p.prepareLasting(2)
		third.config.Maps[0].Apply = ApplyTakeover
		third.up()
		p.inSync(t)
		done := make(chan error, 1)
		go func() {
			_, err := p.a.Handover(t.Context(), p.b.config.Node)
			if err == nil {
				_, err = p.b.SetRole(t.Context(), RoleActive)
			}
			time.Sleep(100 * time.Millisecond)
			done <- err
		}()
		overlapped := false
		for ; len(done) == 0; time.Sleep(time.Millisecond) {
			for _, l := range []*lasting{p.a, p.b, third} {
				active := 0
				for _, m := range l.Members() {
					if m.Role == RoleActive {
						active++
					}
					if slices.Contains(m.Unbacked, Unbacked{Map: "flows", Why: "active"}) {
						t.Errorf("%s says that %s %q", l.config.Node, m.Node, m.WhyNot)
					}
				}
				overlapped = overlapped || active > 1
			}
		}
		if err := <-done; err != nil || !overlapped {
			t.Errorf("two hosts were active: %t, %v", overlapped, err)
		}
	})
}

// TestUnmatchedPattern: a pattern without a map is always named. It decides verdicts while nothing is replicated.
func TestUnmatchedPattern(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const typo = "/sys/fs/bpf/nta/*"
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.pattern(0, MapOptions{}), r.pattern(1, MapOptions{})
		for _, l := range []*lasting{a, b} {
			l.config.Maps[0] = MapConfig{Target: typo}
			l.up()
		}
		pass(20 * time.Second)
		wantVerdicts(t, a, finding.Unfit|finding.OutOfSync, lbDir+"*")
		for _, l := range []*lasting{a, b} {
			l.kernel.AddMap(mapwatch.Shape{Target: lbDir + "nat"})
		}
		until(t, "in sync", allGreen(t, a, b))
		wantVerdicts(t, a, 0, typo)
		if got := fmt.Sprint(a.rehearse(t, "n1").Questions); !strings.Contains(got, typo) || strings.Contains(got, lbDir+"*") {
			t.Errorf("the rehearsal asks %s", got)
		}
	})
}

// TestStalePin: a program is reloaded with a new map. Both hosts say so until that map is gone.
func TestStalePin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, nil)
		p.b.kernel.Unload(rigPin)
		pass(20 * time.Second)
		wantVerdicts(t, p.b, 0, "")
		larger := p.b.m.Shape()
		larger.Target, larger.MaxEntries = "id:2", 2*larger.MaxEntries
		p.b.kernel.AddMap(larger)
		p.wantSync(t, false, "n1", "stale copy of map flows")
		wantVerdicts(t, p.b, finding.Unfit|finding.OutOfSync, "no program uses "+rigPin)
		wantVerdicts(t, p.a, finding.OutOfSync, "on n1, pin")
		for _, r := range []Rehearsal{p.a.rehearse(t, "n1"), p.b.rehearse(t, "n0")} {
			if r.OK || !strings.Contains(fmt.Sprint(r.Obstacles), " pin") {
				t.Errorf("the rehearsal says %+v", r)
			}
		}
		if _, err := p.a.Handover(t.Context(), "n1"); err == nil {
			t.Error("the handover to a stale map succeeds")
		}
		p.b.kernel.Unpin(larger.Target)
		p.wantSync(t, true, "", "")
	})
}
