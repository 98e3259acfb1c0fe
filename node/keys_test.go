package node_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestKeyRotation checks that no write and no member is lost while three members rotate their keys.
func TestKeyRotation(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		one, two := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
		f1, f2 := gossip.Fingerprint(one), gossip.Fingerprint(two)
		kept := make([][][]byte, 3)
		for i := range 3 {
			r.AddWith(func(c *node.Config) {
				c.Keyring = [][]byte{one}
				c.KeepKeyring = func(keys [][]byte) error { kept[i] = keys; return nil }
			})
		}
		a, b, c := r.Members[0], r.Members[1], r.Members[2]
		nodetest.Pass(5 * time.Second)
		n := 0
		traffic := func() {
			for range 20 {
				for _, m := range r.Members {
					n++
					m.Write(t, n, n)
				}
				nodetest.Pass(5 * time.Millisecond)
			}
		}
		want := func(got []node.MemberKeys, err error, keys ...string) {
			t.Helper()
			if err != nil || len(got) != 3 {
				t.Fatalf("%+v, %v", got, err)
			}
			for i, m := range got {
				if m.Error != "" || !m.Kept || m.Self != (i == 0) || !slices.Equal(m.Keys, keys) {
					t.Errorf("%+v, want %v", m, keys)
				}
			}
			traffic()
			if took := r.Converge(t, time.Minute); took > time.Second {
				t.Errorf("equal after %v", took)
			}
		}
		got, err := a.Keys(t.Context())
		want(got, err, f1)
		if _, err := a.UseKey(t.Context(), f2); err == nil || !strings.Contains(err.Error(), "members n0, n1, n2 lack it: install it first") {
			t.Error(err)
		}
		if s := b.Cluster().InstallKey(two); s.Problem != "" { // on one of them only
			t.Fatal(s)
		}
		if _, err := a.UseKey(t.Context(), f2); err == nil || !strings.Contains(err.Error(), "members n0, n2 lack it: install it first") {
			t.Error(err)
		}
		got, err = a.InstallKey(t.Context(), two)
		want(got, err, f1, f2)
		if _, err := a.RemoveKey(t.Context(), f1); err == nil || !strings.Contains(err.Error(), "members n0, n1, n2 encrypt with it") {
			t.Error(err)
		}
		got, err = c.UseKey(t.Context(), strings.ToUpper(f2))
		want(got, err, f2, f1)
		got, err = b.RemoveKey(t.Context(), f1)
		want(got, err, f2)
		if _, err := b.RemoveKey(t.Context(), f1); err == nil || !strings.Contains(err.Error(), "no living member has it") {
			t.Error(err)
		}
		if _, err := b.InstallKey(t.Context(), []byte{1}); err == nil {
			t.Error("a key of a byte was taken")
		}
		for i, keys := range kept {
			if len(keys) != 1 || !bytes.Equal(keys[0], two) {
				t.Errorf("n%d keeps %x", i, keys)
			}
		}
		for _, m := range r.Members {
			for _, o := range m.Members() {
				if o.State != gossip.StateAlive {
					t.Errorf("%+v", o)
				}
			}
		}
		// While a member does not answer, no key may be activated or removed.
		got, err = a.InstallKey(t.Context(), one)
		want(got, err, f2, f1)
		r.Net.Cut(a.Addr, c.Addr)
		r.Net.Cut(c.Addr, a.Addr)
		if _, err := a.UseKey(t.Context(), f1); err == nil || !strings.Contains(err.Error(), "member n2 did not report its keys (no answer") {
			t.Error(err)
		}
		if keys := b.Cluster().Keys().Keys; keys[0] != f2 {
			t.Errorf("b encrypts with %s", keys[0])
		}
		r.Net.Heal()
		nodetest.Pass(time.Minute)
	})
}

// TestReloadKeepsRotatedKeys checks that reloading the result of Config does not undo a key
// rotation. An embedding program reloads that result to change its maps.
func TestReloadKeepsRotatedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, two := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
		a := nodetest.New(t, 1, nodetest.LAN).AddWith(func(c *node.Config) {
			c.Keyring = [][]byte{one}
			c.KeepKeyring = func([][]byte) error { return nil }
		})
		nodetest.Pass(5 * time.Second)
		for _, rotate := range []func() error{
			func() error { _, err := a.InstallKey(t.Context(), two); return err },
			func() error { return a.SetKeyring([][]byte{two}) },
		} {
			if err := rotate(); err != nil {
				t.Fatal(err)
			}
			want := a.Cluster().Keys().Keys
			err := a.Reload(t.Context(), a.Config())
			if got := a.Cluster().Keys().Keys; err != nil || !slices.Equal(got, want) {
				t.Errorf("keys after the reload: %v, %v; want %v", got, err, want)
			}
		}
	})
}

func TestKeysAreNotKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		one, two := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
		a := r.AddWith(func(c *node.Config) { c.Keyring = [][]byte{one} })
		r.AddWith(func(c *node.Config) {
			c.Keyring = [][]byte{one}
			c.KeepKeyring = func([][]byte) error { return errors.New("write keyring: read-only") }
		})
		nodetest.Pass(5 * time.Second)
		got, err := a.InstallKey(t.Context(), two)
		if err != nil || got[0].Kept || got[0].Error != "" || got[1].Kept || got[1].Error != "write keyring: read-only" || len(got[1].Keys) != 2 {
			t.Errorf("%+v, %v", got, err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := a.Keys(ctx); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

func TestNoKeyring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Add()
		nodetest.Pass(time.Second)
		_, list := a.Keys(t.Context())
		_, install := a.InstallKey(t.Context(), make([]byte, 32))
		_, use := a.UseKey(t.Context(), "0011223344556677")
		_, remove := a.RemoveKey(t.Context(), "0011223344556677")
		for _, err := range []error{list, install, use, remove} {
			if err == nil || !strings.Contains(err.Error(), "cannot be turned on at run time") {
				t.Error(err)
			}
		}
	})
}
