//go:build guest

package node

import (
	"runtime"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
)

const (
	echoApplies   = 10_000
	echoKeys      = 2500 // keys that the other member writes repeatedly
	echoLocalKeys = 4000 // further keys for each local writer
)

// TestKernelEcho lets the agent apply 10,000 entries of another member while two local writers change the same map: another
// thread of the agent's process, and packets in softirqs on the agent's CPU, which carry the ID of the applying thread. No
// applied value may become a local version, and every local write must reach the other member. Package mapwatch tests programs
// that run on behalf of the applying thread itself.
func TestKernelEcho(t *testing.T) {
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry} {
		t.Run(string(mode), func(t *testing.T) {
			defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(8))
			p := newKernelPair(t, kernelMaps()[0], mode)
			filter := p.packetWriter()
			deliverOn(t, 1)
			onCPU(t, 1)
			addsUp := p.startCounting()
			done := make(chan error, 2)
			local := func(cpu int, do func(n uint32) error) {
				go func() {
					err := pinThread(cpu)
					for n := uint32(0); err == nil && n < echoLocalKeys; n++ {
						err = do(n)
						time.Sleep(100 * time.Microsecond) // the applies take long
					}
					done <- err
				}()
			}
			local(0, func(n uint32) error { return filter.send(echoKeys+n, uint64(n)) })
			local(1, func(n uint32) error {
				key := echoKeys + echoLocalKeys + n
				_, err := p.write(p.of.key(key), written{key, writerCall, uint64(n)}.value())
				return err
			})
			var seq uint64
			applied := func() uint64 { return p.status(p.here).Counters.Applied }
			for begin := time.Now(); applied() < echoApplies; {
				if time.Since(begin) > kernelPatience {
					t.Fatalf("%d of %d applies in %v", applied(), echoApplies, kernelPatience)
				}
				before := applied()
				for n := range uint32(echoKeys) {
					must(t, p.far.Write(p.of.key(n), written{n, writerThere, seq}.value(), 0))
					seq++
				}
				for time.Since(begin) < kernelPatience && applied() < before+echoKeys/2 {
					time.Sleep(feature.SettleTick)
				}
			}
			must(t, <-done)
			must(t, <-done)
			filter.quiet()
			content := p.equal()
			if echoes := p.echoes(writerThere); len(echoes) > 0 {
				t.Errorf("%d applied values became local versions, such as %q", len(echoes), echoes[0])
			}
			c := addsUp(operations{echoLocalKeys + filter.written(), filter.refused()})
			t.Logf("%d applies, %d writes in softirqs: %+v", c.Applied, filter.written(), c)
			if want := echoKeys + echoLocalKeys + int(filter.written()); len(content) != want {
				t.Errorf("%d elements, want %d: local writes are lost", len(content), want)
			}
			if c.Local != echoLocalKeys+filter.written() {
				t.Errorf("%d local versions of %d local writes", c.Local, echoLocalKeys+filter.written())
			}
		})
	}
}
