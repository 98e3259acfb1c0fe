//go:build e2e

package scale

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/poll"
)

const (
	// Only a fault lets a wait take so long. It is far less than --forget-after. Two members take some
	// minutes to find 28 others dead.
	patience = 15 * time.Minute

	firstKeys   = 5000 // the first host writes these, each with its key as value
	keysPerHost = 50   // that its program writes and deletes, from its number << 16 on
)

func TestMain(m *testing.M) { agenttest.Main(m) }

// TestScale: a cluster grows from 2 to 30, loses its 28 oldest hosts to kill -9, and grows to 30 again.
// The programs of all hosts write meanwhile. Nobody runs a command.
func TestScale(t *testing.T) {
	p := newPool(t)
	first := p.grow(2)[0]
	for key := range uint32(firstKeys) {
		p.check(first.m.Put(key, uint64(key)))
	}
	p.await("the first two hosts are equal", p.equal)
	stopWriting := p.write()
	defer stopWriting()

	p.awaitReady(p.grow(30))
	p.awaitInSync()
	p.shrink(2)
	p.awaitInSync()
	p.awaitReady(p.grow(30))
	p.awaitInSync()

	stopWriting()
	p.await("all kernel maps are equal", p.equal)
	p.awaitInSync()
}

// write lets the program of one host after the other write or delete one of its keys, until stop is
// called.
func (p *pool) write() (stop func()) {
	ctx, cancel := context.WithCancel(p.t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		for n := uint64(0); ctx.Err() == nil; n++ {
			p.mu.Lock()
			h := p.hosts[n%uint64(len(p.hosts))]
			key := uint32(h.number<<16) + uint32(n/31%keysPerHost)
			var err error
			if _, there := h.written[key]; there && n%7 < 3 {
				delete(h.written, key)
				err = h.m.Delete(key)
			} else {
				h.written[key] = n
				err = h.m.Update(key, n, ebpf.UpdateAny)
			}
			p.mu.Unlock()
			if err != nil {
				p.t.Errorf("the program of %s changes its key %x: %v", h.Name, key, err)
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
	return func() {
		cancel()
		writer.Wait()
	}
}

// await polls until check returns nil.
func (p *pool) await(what string, check func() error) {
	p.t.Helper()
	begin := time.Now()
	poll.Eventually(p.t, patience, what, check)
	p.t.Logf("after %v, %s", time.Since(begin).Round(100*time.Millisecond), what)
}

// awaitReady waits until new hosts answer 200 at /readyz. By then, each must have the first keys.
func (p *pool) awaitReady(hosts []*host) {
	p.t.Helper()
	p.await(fmt.Sprint(len(hosts), " new hosts are ready"), func() (waiting error) {
		hosts = slices.DeleteFunc(hosts, func(h *host) bool {
			if _, err := h.client.Get(p.t.Context(), "/readyz"); err != nil {
				waiting = fmt.Errorf("%s: %w", h.Name, err)
				return false
			}
			if err := hasFirstKeys(h.Elements(h.m)); err != nil {
				p.t.Fatalf("%s is ready: %v", h.Name, err)
			}
			return true
		})
		return waiting
	})
}

// awaitInSync waits until one host after the other says that it is healthy, and in sync with all
// that run.
func (p *pool) awaitInSync() {
	p.t.Helper()
	hosts := p.running()
	size := len(hosts)
	p.await(fmt.Sprint(size, " hosts are in sync"), func() error {
		for ; len(hosts) > 0; hosts = hosts[1:] {
			answer, err := hosts[0].client.Status(p.t.Context())
			if err != nil {
				return fmt.Errorf("%s: %w", hosts[0].Name, err)
			}
			s, alive, reasons := answer.Value, 0, ""
			for _, m := range s.Members {
				if m.State == "alive" {
					alive++
				}
				if len(m.WhyNot) > 0 {
					reasons += fmt.Sprintf("; %s %q", m.Node, m.WhyNot)
				}
			}
			if !s.InSync || !s.Healthy || alive != size || len(s.Members) != size {
				return fmt.Errorf("%s: in sync %t, %d of %d members alive, not ready %q, unhealthy %q%s",
					hosts[0].Name, s.InSync, alive, len(s.Members), s.NotReady, s.Unhealthy, reasons)
			}
		}
		return nil
	})
}

// equal returns nil if all kernel maps are equal, and have the first keys and exactly what the programs
// of the running hosts have left under their keys. The last writes of a killed host may be lost.
func (p *pool) equal() error {
	hosts := p.running()
	want := hosts[0].Elements(hosts[0].m)
	if err := hasFirstKeys(want); err != nil {
		return err
	}
	for _, h := range hosts {
		elements := h.Elements(h.m)
		if !maps.Equal(elements, want) {
			return fmt.Errorf("the maps of %s and %s differ, with %d and %d elements", hosts[0].Name, h.Name, len(want), len(elements))
		}
		maps.DeleteFunc(elements, func(key uint32, _ uint64) bool { return int(key>>16) != h.number })
		if !maps.Equal(elements, h.written) {
			return fmt.Errorf("the program of %s has left %v, and the maps have %v", h.Name, h.written, elements)
		}
	}
	return nil
}

func hasFirstKeys(elements map[uint32]uint64) error {
	for key := range uint32(firstKeys) {
		if value, there := elements[key]; !there || value != uint64(key) {
			return fmt.Errorf("of the first %d keys, %d is missing or wrong; the map has %d elements", firstKeys, key, len(elements))
		}
	}
	return nil
}
