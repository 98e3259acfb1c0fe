package lifetime_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestImpliedTimers checks that with idle-timeout alone, a connection whose packets change only its
// timer moves to another host, and ends there. The agent leaves alone every timer that is not known
// to delete its element.
func TestImpliedTimers(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const timeout = 40 * time.Second
	inserts := code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Inserts}
	deletes := code.Use{Member: inserts.Member, Does: code.DeletesByTimer}
	for name, test := range map[string]struct {
		early, late []code.Use // What the programs do with the map, before and after the agent's start.
		options     node.MapOptions
		want        time.Duration
	}{
		"it deletes its element":      {early: []code.Use{deletes}, want: timeout},
		"the program is loaded later": {late: []code.Use{deletes}, want: timeout},
		"it resets a counter":         {early: []code.Use{inserts}},
		"the code is not known":       {},
		"deletes overrides it":        {early: []code.Use{deletes}, options: node.MapOptions{Deletes: node.DeletesAll}},
		"timer overrides it":          {options: node.MapOptions{Timer: timeout + time.Second}, want: timeout + time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				add := func() *nodetest.Member {
					c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 4, ValueBytes: 16})
					m.SetLayouts(layout.Layout{}, layout.Layout{Kind: layout.Kernel, Type: "struct bpf_timer", Bytes: 16})
					m.SetUses(test.early...)
					c.Maps[0].MapOptions = test.options
					c.Maps[0].IdleTimeout = timeout
					return r.Start(c, kernel, m)
				}
				a, b := add(), add()
				nodetest.Pass(3 * time.Second)
				if test.late != nil {
					a.Map.SetUses(test.late...)
					b.Map.SetUses(test.late...)
				}
				nodetest.Pass(10 * time.Second)
				status, err := b.Status(t.Context())
				if m := status.Maps[0]; err != nil || m.Timer != test.want.Seconds() || m.IdleTimeout != timeout.Seconds() {
					t.Fatalf("timer %v s and idle-timeout %v s, want %v and %v: %v", m.Timer, m.IdleTimeout, test.want, timeout, err)
				}
				if test.want == 0 {
					return
				}
				key := []byte{1, 2, 3, 4}
				if err := a.Map.Write(key, make([]byte, 16), 0); err != nil {
					t.Fatal(err)
				}
				_ = a.Map.StartTimer(key, timeout, true)
				for range 12 {
					nodetest.Pass(10 * time.Second)
					if err := b.Map.StartTimer(key, timeout, false); err != nil {
						t.Fatalf("a packet on the other host: %v", err)
					}
				}
				nodetest.Pass(2 * timeout)
				if left := len(a.Map.Content()) + len(b.Map.Content()); left > 0 {
					t.Errorf("%d elements outlive their timer", left)
				}
			})
		})
	}
}
