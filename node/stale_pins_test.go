package node_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestStalePin reloads a program with a new map, so that the pin on one host is stale. Both hosts
// must report that until the new map is gone.
func TestStalePin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, _ := busyPair(t, nil)
		p.B.Kernel.Unload(nodetest.Pin)
		nodetest.Pass(20 * time.Second)
		nodetest.WantVerdicts(t, p.B, 0, "")
		larger := p.B.Map.Shape()
		larger.Target, larger.MaxEntries = "id:2", 2*larger.MaxEntries
		p.B.Kernel.AddMap(larger)
		p.WantSync(t, false, "n1", "stale copy of map flows")
		nodetest.WantVerdicts(t, p.B, finding.Unfit|finding.OutOfSync, "no program uses "+nodetest.Pin)
		nodetest.WantVerdicts(t, p.A, finding.OutOfSync, "on n1, pin")
		for _, r := range []node.Rehearsal{p.A.RehearseOne(t, "n1"), p.B.RehearseOne(t, "n0")} {
			if r.OK || !strings.Contains(fmt.Sprint(r.Obstacles), " pin") {
				t.Errorf("the rehearsal says %+v", r)
			}
		}
		if _, err := p.A.Handover(t.Context(), "n1"); err == nil {
			t.Error("the handover to a stale map succeeds")
		}
		p.B.Kernel.Unpin(larger.Target)
		p.WantSync(t, true, "", "")
	})
}

// TestProgramGone: only the switch program makes a host without its program unfit, and only for a
// map that had a program.
func TestProgramGone(t *testing.T) {
	for _, hadProgram := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, nodetest.LAN)
			h := r.PrepareHost(0)
			if !hadProgram {
				h.Kernel.Unload(nodetest.Pin)
			}
			h.Up()
			nodetest.Pass(20 * time.Second)
			h.Kernel.Unload(nodetest.Pin)
			nodetest.Pass(20 * time.Second)
			for path, wantFit := range map[string]bool{
				"/fitz": true, "/readyz": true, "/healthz": true, "/fitz?program=0": true,
				"/fitz?program=1": !hadProgram, "/fitz?program=1&map=flows": !hadProgram,
			} {
				if answer := get(h.Member, path); (answer.Code == http.StatusOK) != wantFit {
					t.Errorf("had a program: %t: %s answers %d %s", hadProgram, path, answer.Code, answer.Body)
				}
			}
		})
	}
}
