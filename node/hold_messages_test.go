package node_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestHoldIsNoMisnamedMap covers the time in which only one host has the line for a counter, and so
// the store of its counts.
func TestHoldIsNoMisnamedMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := preparePair(t, byDefault)
		a.Map.SetUses(addsInPlace)
		b.Map.SetUses(addsInPlace)
		upAndSettle(a, b)
		declare(t, "value[0:8]: count up", a)
		nodetest.Pass(time.Minute)
		wantFinding(t, a.Member, status.CodeHeldBack, "map flows is held back on n1")
		for _, h := range []*nodetest.Host{a, b} {
			wantFinding(t, h.Member, status.CodeMapAlone, "")
			wantFinding(t, h.Member, status.CodeMapUnconfigured, "")
		}
		nodetest.WantVerdicts(t, a, status.OutOfSync, "held back")
		nodetest.WantVerdicts(t, b, status.OutOfSync|status.Unfit, "held back")
	})
}

func TestCommandsSayThatMapIsHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := preparePair(t, byDefault)
		a.Map.SetUses(storesClock)
		upAndSettle(a)
		_, _, err := a.Node.Layouts(t.Context(), "flows")
		if !errors.Is(err, node.ErrUnknownMap) || !strings.HasPrefix(err.Error(), "map flows is held back") || !strings.Contains(err.Error(), "bpftool") {
			t.Errorf("got %v", err)
		}
	})
}
