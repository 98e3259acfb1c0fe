package node_test

import (
	"bytes"
	"context"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// failsOverPromptly checks that a new entry reaches the standby, and that its takeover does not wait.
func failsOverPromptly(t *testing.T, p nodetest.Pair) {
	t.Helper()
	p.A.GiveRole(t, node.RoleActive)
	p.A.Write(t, 1, 2)
	nodetest.Pass(time.Second)
	p.A.Down(true)
	begin := time.Now()
	p.B.GiveRole(t, node.RoleActive)
	p.B.WantContent(t, map[int]int{1: 2})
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
		p := nodetest.NewPair(t, func(c *node.Config) {
			c.Join = append(c.Join, "peers.invalid")
			c.Transport = silentDNS{c.Transport.(*simnet.Transport), &pending}
		})
		failsOverPromptly(t, p)
		if pending.Load() == 0 {
			t.Error("no lookup is pending")
		}
	})
}

// TestFailoverWhileClientStalls checks that a failover does not wait for an HTTP client that has
// stopped reading. Such a client blocks the callbacks of these streams.
func TestFailoverWhileClientStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := nodetest.NewPair(t, nil)
		var blocked atomic.Int32
		ctx := t.Context()
		block := func() error { blocked.Add(1); <-ctx.Done(); return ctx.Err() }
		go func() { _ = p.B.Follow(ctx, "flows", func(node.Change) error { return block() }) }()
		synctest.Wait()
		p.A.GiveRole(t, node.RoleActive)
		p.A.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		go func() { _ = p.B.Entries(ctx, "flows", false, func([]node.Entry) error { return block() }) }()
		if nodetest.Pass(time.Second); blocked.Load() != 2 {
			t.Fatalf("%d of 2 streams are blocked", blocked.Load())
		}
		failsOverPromptly(t, p)
	})
}

func TestFailoverWhileKeyringStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := func(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }
		var saved atomic.Int32
		stalled, resume := context.WithCancel(t.Context())
		defer resume()
		p := nodetest.NewPair(t, func(c *node.Config) {
			c.Keyring = [][]byte{key(1)}
			if c.Node == "n1" {
				c.KeepKeyring = func(keys [][]byte) error { <-stalled.Done(); saved.Store(int32(len(keys))); return nil }
			}
		})
		install := func(b byte) {
			t.Helper()
			members, err := p.A.InstallKey(t.Context(), key(b))
			if err != nil || len(members) != 2 || members[1].Kept || !strings.Contains(members[1].Error, "stalled") {
				t.Fatalf("install a key: %+v, %v", members, err)
			}
		}
		install(2)
		if err := p.B.Reload(t.Context(), p.B.Config); err != nil { // It sets the keys on the event loop.
			t.Fatal(err)
		}
		install(3)
		install(4)
		failsOverPromptly(t, p)
		resume()
		synctest.Wait()
		if own := p.B.Cluster().Keys(); !own.Kept || saved.Load() != 3 {
			t.Errorf("after the stall, the file has %d of 3 keys: %+v", saved.Load(), own)
		}
	})
}
