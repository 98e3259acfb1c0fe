package nodetest

import (
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// HandOverTo hands over to another host, and fails the test on an error.
func (l *Host) HandOverTo(t *testing.T, to *Host) node.HandoverReport {
	t.Helper()
	report, err := l.Handover(t.Context(), to.Config.Node)
	if err != nil {
		t.Fatal(err)
	}
	return report
}

// Pair is two hosts of which one carries the traffic.
type Pair struct {
	*Rig
	A, B *Host
}

// NewPair starts two hosts with apply=takeover, both on standby. change edits the configuration of
// each, and may be nil.
func NewPair(t *testing.T, change func(*node.Config)) Pair {
	r := New(t, 1, simnet.Link{Delay: time.Millisecond})
	p := Pair{r, r.PrepareHost(0), r.PrepareHost(1)}
	for _, l := range []*Host{p.A, p.B} {
		l.Config.Maps[0].Apply = node.ApplyTakeover
		if change != nil {
			change(&l.Config)
		}
		l.Up()
	}
	Pass(3 * time.Second)
	return p
}

// GiveRole gives the member's only map a role, and fails the test if the report has an error.
func (n *Member) GiveRole(t *testing.T, role node.Role) node.RoleReport {
	t.Helper()
	reports, err := n.SetRole(t.Context(), role)
	if err != nil || len(reports) != 1 || reports[0].Error != "" || reports[0].Role != role {
		t.Fatalf("%s becomes %s: %+v, %v", n.Name, role, reports, err)
	}
	if s := n.MapStatus(t); s.Role != role {
		t.Fatalf("%s is %s, want %s", n.Name, s.Role, role)
	}
	return reports[0]
}

// WaitInSync waits until both hosts have the same entries, and A is healthy. If the hosts have
// different roles or none, A must also report that it is in sync. If both are active or both on
// standby, A must report that it is not.
func (p Pair) WaitInSync(t *testing.T) {
	t.Helper()
	Pass(5 * time.Second) // An earlier status could date from before the last write.
	for begin := time.Now(); ; Pass(100 * time.Millisecond) {
		s, err := p.A.Status(t.Context())
		a, b := p.A.MapStatus(t), p.B.MapStatus(t)
		sameRole := a.Role != "" && a.Role == b.Role // No host is active, or both are.
		if err == nil && s.InSync != sameRole && s.Healthy && a.Digest == b.Digest {
			return
		}
		if time.Since(begin) > time.Minute {
			t.Fatalf("not in sync: %+v, %v", s, err)
		}
	}
}
