package node

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/internal/advisor/rehearsal"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestProfileFileLocal: a pattern warns only about the pins that its profile does not mention.
func TestProfileFileLocal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const dir = "/sys/fs/bpf/nat/"
		config, kernel, _ := newRig(t, 1, simnet.Link{}).prepare(0, mapwatch.Shape{})
		for _, name := range []string{"flows", "flow_stats", "other"} {
			kernel.AddMap(mapwatch.Shape{Target: dir + name})
		}
		config.Maps = []MapConfig{{Target: dir + "*", MapOptions: MapOptions{Profile: "nat.yaml", ProfileText: "{local: [flow*], maps: [{name: flows}]}"}}}
		n, err := New(config)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		if skipped, intended := n.LeftOut(); len(skipped) != 2 || !intended[dir+"flow_stats"] || intended[dir+"other"] {
			t.Errorf("skipped %q, on purpose %v", skipped, intended)
		}
	})
}

// TestProfileFileReload: an author corrects a timeout that a rehearsal has questioned. Each edit counts from the next Reload on.
func TestProfileFileReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		a, b := r.startLasting(0), r.startLasting(1)
		file := filepath.Join(t.TempDir(), "nat.yaml")
		edit := func(kind, timeout string) {
			text := "maps: [{name: flows, fields: {'value[0:8]': " + kind + "}, options: {idle-timeout: " + timeout + "}}]"
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		edit("time", "6s")
		for _, n := range []*lasting{a, b} {
			n.reload(t, func(c *Config) { c.Maps[0].Profile = file })
		}
		pass(10 * time.Second)
		a.write(t, 1, 1<<32) // In either byte order, this time is just after the boot.
		for _, step := range []struct {
			kind, timeout string
			err           error
			asks          bool
		}{{"time", "soon", ErrConfig, true}, {"time", "2h", nil, false}, {"time", "6s", nil, true}, {"time deadline", "6s", nil, false}} {
			edit(step.kind, step.timeout)
			if err := b.Reload(t.Context(), b.Config()); !errors.Is(err, step.err) {
				t.Fatalf("%+v: %v", step, err)
			}
			pass(30 * time.Second)
			all, err := b.Rehearse(t.Context(), "")
			if err != nil || len(all) != 1 || slices.ContainsFunc(all[0].Questions, func(q rehearsal.Question) bool { return q.Kind == rehearsal.KindIdle }) != step.asks {
				t.Errorf("%+v: %+v, %v", step, all, err)
			}
		}
	})
}
