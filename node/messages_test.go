package node

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestLogAdvisesNoModeInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, kernel, m := r.prepare(0, mapwatch.Shape{})
		var log strings.Builder
		c.Logger = slog.New(slog.NewTextHandler(&log, nil))
		kernel.LimitCapture(mapwatch.ModeScan, "no trampolines; change the policy or use capture mode scan")
		r.start(c, kernel, m)
		pass(time.Second)
		if !strings.Contains(log.String(), `why="no trampolines; change the policy"`) {
			t.Error(log.String())
		}
	})
}

func TestErrorForAnAbsentMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		c, kernel, m := r.prepare(0, mapwatch.Shape{})
		kernel.Unpin(rigPin)
		_, err := r.start(c, kernel, m).Entry(t.Context(), "flows", number(1))
		if !errors.Is(err, ErrUnknownMap) || !errors.Is(err, mapwatch.ErrNotFound) || !strings.HasPrefix(err.Error(), "map flows is not there yet: ") {
			t.Error(err)
		}
	})
}

func TestDiffWithADeadMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.add(), r.prepareLasting(1)
		b.up()
		pass(5 * time.Second)
		b.down(true)
		pass(time.Minute)
		if err := a.Diff(t.Context(), "flows", "n1", nil); !errors.Is(err, ErrUnknownMember) || !strings.HasPrefix(err.Error(), "n1 does not answer (dead)") {
			t.Error(err)
		}
	})
}
