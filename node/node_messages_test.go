package node_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

func TestErrorForAnAbsentMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{})
		kernel.Unpin(nodetest.Pin)
		_, err := r.Start(c, kernel, m).Entry(t.Context(), "flows", nodetest.Number(1))
		if !errors.Is(err, node.ErrUnknownMap) || !errors.Is(err, mapwatch.ErrNotFound) || !strings.HasPrefix(err.Error(), "map flows is not there yet: ") {
			t.Error(err)
		}
	})
}

func TestDiffWithADeadMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.Add(), r.PrepareHost(1)
		b.Up()
		nodetest.Pass(5 * time.Second)
		b.Down(true)
		nodetest.Pass(time.Minute)
		if err := a.Diff(t.Context(), "flows", "n1", nil); !errors.Is(err, node.ErrUnknownMember) || !strings.HasPrefix(err.Error(), "n1 does not answer (dead)") {
			t.Error(err)
		}
	})
}
