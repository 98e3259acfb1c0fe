package node

import (
	"bytes"
	"context"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// failsOverPromptly checks that a new entry reaches the standby, and that its takeover does not wait.
func (p pair) failsOverPromptly(t *testing.T) {
	t.Helper()
	p.a.give(t, RoleActive)
	p.a.write(t, 1, 2)
	pass(time.Second)
	p.a.down(true)
	begin := time.Now()
	p.b.give(t, RoleActive)
	p.b.holds(t, map[int]int{1: 2})
	if took := time.Since(begin); took > time.Second {
		t.Errorf("the takeover took %v", took)
	}
}

// silentDNS is a transport whose lookups get no answer.
type silentDNS struct {
	*simnet.Transport
	pending *atomic.Int32
}

func (d silentDNS) LookupHost(ctx context.Context, _ string) ([]netip.Addr, error) {
	d.pending.Add(1)
	defer d.pending.Add(-1)
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestFailoverWhileDNSStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var pending atomic.Int32
		p := newPair(t, func(c *Config) {
			c.Join = append(c.Join, "peers.invalid")
			c.Transport = silentDNS{c.Transport.(*simnet.Transport), &pending}
		})
		p.failsOverPromptly(t)
		if pending.Load() == 0 {
			t.Error("no lookup is pending")
		}
	})
}

// An HTTP client that stops reading blocks the callbacks of these streams.
func TestFailoverWhileClientStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair(t, nil)
		var blocked atomic.Int32
		ctx := t.Context()
		block := func() error { blocked.Add(1); <-ctx.Done(); return ctx.Err() }
		go func() { _ = p.b.Follow(ctx, "flows", func(Change) error { return block() }) }()
		synctest.Wait()
		p.a.give(t, RoleActive)
		p.a.write(t, 1, 1)
		pass(time.Second)
		go func() { _ = p.b.Entries(ctx, "flows", false, func([]Entry) error { return block() }) }()
		if pass(time.Second); blocked.Load() != 2 {
			t.Fatalf("%d of 2 streams are blocked", blocked.Load())
		}
		p.failsOverPromptly(t)
	})
}

func TestFailoverWhileKeyringStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := func(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }
		var saved atomic.Int32
		stalled, resume := context.WithCancel(t.Context())
		defer resume()
		p := newPair(t, func(c *Config) {
			c.Keyring = [][]byte{key(1)}
			if c.Node == "n1" {
				c.KeepKeyring = func(keys [][]byte) error { <-stalled.Done(); saved.Store(int32(len(keys))); return nil }
			}
		})
		install := func(b byte) {
			t.Helper()
			members, err := p.a.InstallKey(t.Context(), key(b))
			if err != nil || len(members) != 2 || members[1].Kept || !strings.Contains(members[1].Error, "stalled") {
				t.Fatalf("install a key: %+v, %v", members, err)
			}
		}
		install(2)
		if err := p.b.Reload(t.Context(), p.b.config); err != nil { // It sets the keys on the event loop.
			t.Fatal(err)
		}
		install(3)
		install(4)
		p.failsOverPromptly(t)
		resume()
		synctest.Wait()
		if own := p.b.Cluster().Keys(); !own.Kept || saved.Load() != 3 {
			t.Errorf("after the stall, the file has %d of 3 keys: %+v", saved.Load(), own)
		}
	})
}
