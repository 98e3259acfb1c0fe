package nodetest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// WantNoDeletes checks that no member has a tombstone. A member would have some if it had mistaken
// the keys that a replaced map lacks for deletes.
func (r *Rig) WantNoDeletes(t *testing.T) {
	t.Helper()
	for _, n := range r.Members {
		if s := n.MapStatus(t); s.Tombstones != 0 {
			t.Errorf("%s has %d tombstones", n.Name, s.Tombstones)
		}
	}
}

// WantSync waits up to 30 s until Status.InSync equals inSync on all members. If member is not
// empty, each status must also say that the named member is not in sync, with an explanation that
// contains reason.
func (r *Rig) WantSync(t *testing.T, inSync bool, member, reason string) {
	t.Helper()
	odd := ""
	for range 30 {
		Pass(time.Second)
		odd = ""
		for _, n := range r.Members {
			s, err := n.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if s.InSync != inSync {
				odd = n.Name + " says otherwise"
			}
			for _, m := range s.Members {
				if m.InSync != (len(m.WhyNot) == 0) {
					t.Errorf("%s says of %s: in sync %t, but %q", n.Name, m.Node, m.InSync, m.WhyNot)
				}
				if m.Node == member && !slices.ContainsFunc(m.WhyNot, func(why string) bool { return strings.Contains(why, reason) }) {
					odd = n.Name + " says of it: " + strings.Join(m.WhyNot, "; ")
				}
			}
		}
		if odd == "" {
			return
		}
	}
	t.Fatalf("want in sync %t, %s %q: %s", inSync, member, reason, odd)
}

// Green reports whether the member is in sync, ready and healthy.
func Green(t *testing.T, n *Host) bool {
	t.Helper()
	s, err := n.Status(t.Context())
	return err == nil && s.InSync && s.Ready && s.Healthy
}

// AllGreen returns a condition for Until: all of these hosts are Green.
func AllGreen(t *testing.T, nodes ...*Host) func() bool {
	return func() bool {
		return !slices.ContainsFunc(nodes, func(n *Host) bool { return !Green(t, n) })
	}
}

// LeavesOut reports whether Status.Skipped has this pin, for this reason.
func LeavesOut(t *testing.T, n *Host, pin, why string) bool {
	t.Helper()
	s, err := n.Status(t.Context())
	return err == nil && slices.ContainsFunc(s.Skipped, func(line string) bool {
		return strings.HasPrefix(line, pin+": ") && strings.Contains(line, why)
	})
}

// RehearseOne returns the result of a dry run on n: which connections would survive if the named
// host died.
func (n *Member) RehearseOne(t *testing.T, host string) node.Rehearsal {
	t.Helper()
	all, err := n.Rehearse(t.Context(), host)
	if err != nil || len(all) != 1 || all[0].Host != host {
		t.Fatalf("%+v, %v", all, err)
	}
	r := all[0]
	ends := 0
	for _, o := range r.Obstacles {
		ends += o.Ends
	}
	if r.GoOn+ends != r.Total || r.OK != (len(r.Obstacles)+len(r.Questions) == 0) {
		t.Fatalf("the numbers do not add up: %+v", r)
	}
	return r
}

// WantRehearsal compares the result of a failover's dry run with a summary. For example, "7 of 10
// entries; 3 room flows" means that 7 entries would survive, and 3 would be lost to an obstacle of
// the kind "room" in the map "flows".
func WantRehearsal(t *testing.T, r node.Rehearsal, want string) {
	t.Helper()
	got := fmt.Sprintf("%d of %d %s", r.GoOn, r.Total, r.Counted)
	if r.Takeover {
		got += " after a takeover"
	}
	for _, o := range r.Obstacles {
		got += strings.TrimRight(fmt.Sprintf("; %d %s %s", o.Ends, o.Kind, o.Map), " ")
	}
	for _, q := range r.Questions {
		got += strings.TrimRight(fmt.Sprintf("; ? %s %s", q.Kind, q.Map), " ")
	}
	if got != want {
		t.Errorf("got %s; want %s\n%+v\n%+v", got, want, r.Obstacles, r.Questions)
	}
}

// WantFit checks the host's verdict on whether it could take over. An empty string demands that it
// could. Any other string demands that it could not, for a reason that contains the string.
func WantFit(t *testing.T, h *Host, unless string) {
	t.Helper()
	s, err := h.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if fit, reasons := s.Findings.Verdict(status.Unfit); fit != (unless == "") || !strings.Contains(fmt.Sprint(reasons), unless) {
		t.Errorf("%s is unfit for %q, want %q", h.Config.Node, reasons, unless)
	}
}

// WantVerdicts checks which of the verdicts Unhealthy, NotReady, Unfit and OutOfSync a member's
// status has: exactly those in want. One of the status's findings must contain the text.
func WantVerdicts(t *testing.T, l *Host, want status.Severity, text string) {
	t.Helper()
	s, err := l.Status(t.Context())
	list := s.Findings
	fit, _ := list.Verdict(status.Unfit)
	var got status.Severity
	for severity, yes := range map[status.Severity]bool{status.Unhealthy: s.Healthy, status.NotReady: s.Ready, status.Unfit: fit, status.OutOfSync: s.InSync} {
		if !yes {
			got |= severity
		}
	}
	if err != nil || got != want || !strings.Contains(fmt.Sprint(list.Lines()), text) {
		t.Fatalf("%s: got %05b, want %05b and %q in %q: %v", s.Node, got, want, text, list.Lines(), err)
	}
}
