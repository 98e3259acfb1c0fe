package node

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// editPair runs f with two members whose maps have that shape and these options, once for each kind of capture.
func editPair(t *testing.T, name string, shape mapwatch.Shape, o MapOptions, f func(t *testing.T, a, b *rigNode)) {
	for _, mode := range []mapwatch.Mode{DefaultConfig().Capture, mapwatch.ModeScan} {
		t.Run(fmt.Sprint(name, " ", mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
				for i := range 2 {
					c, kernel, m := r.prepare(i, shape)
					c.Maps[0].MapOptions, c.Capture = o, mode
					r.start(c, kernel, m)
				}
				pass(5 * time.Second)
				f(t, r.nodes[0], r.nodes[1])
			})
		})
	}
}

func hexNumber(n int) string { return hex.EncodeToString(number(n)) }

// keyList returns a list of the keys from first to last.
func keyList(first, last int) io.Reader {
	var list bytes.Buffer
	for key := first; key <= last; key++ {
		fmt.Fprintln(&list, hexNumber(key))
	}
	return &list
}

// wrote returns a check that the counts or the error of a write contain want.
func wrote(t *testing.T, want string) func(WriteReport, error) {
	return func(r WriteReport, err error) {
		t.Helper()
		got := fmt.Sprintf("added=%d renewed=%d changed=%d deleted=%d pending=%d", r.Added, r.Renewed, r.Changed, r.Deleted, r.Pending)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || r.Pending > 0 && !strings.Contains(want, "pending") {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// wantLenAfter lets time pass, and checks how many elements each kernel map has.
func wantLenAfter(t *testing.T, d time.Duration, want int, nodes ...*rigNode) {
	t.Helper()
	pass(d)
	for _, n := range nodes {
		if got := n.m.Len(); got != want {
			t.Errorf("%s has %d elements, want %d", n.name, got, want)
		}
	}
}

func jsonDump(t *testing.T, n *rigNode) string {
	var dump strings.Builder
	if err := n.Entries(t.Context(), "flows", true, func(entries []Entry) error {
		for _, e := range entries {
			if err := json.NewEncoder(&dump).Encode(e); err != nil {
				t.Fatal(err)
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	return dump.String()
}

func TestEditWhoeverOwns(t *testing.T) {
	need.Long(t)
	for name, o := range map[string]MapOptions{
		"plain":             {},
		"newest":            {Deletes: DeletesNewest},
		"newest and expire": {Deletes: DeletesNewest, Expire: time.Hour},
		"idle":              {IdleTimeout: time.Minute},
		"idle with local":   {IdleTimeout: time.Minute, Fields: "value[0:4]: local"},
		"idle with time":    {IdleTimeout: time.Minute, Fields: "value[0:4]: time s"},
		"count":             {Fields: "value[0:4]: count"},
	} {
		editPair(t, name, mapwatch.Shape{}, o, func(t *testing.T, a, b *rigNode) {
			a.write(t, 1, 1)
			a.write(t, 2, 1)
			pass(3 * time.Second)
			wrote(t, "deleted=1")(b.Delete(t.Context(), "flows", hexNumber(1)))
			wrote(t, "changed=1")(b.Put(t.Context(), "flows", hexNumber(2), hexNumber(7)))
			wantLenAfter(t, 20*time.Second, 1, a, b)
			if value, _ := a.m.Get(number(2)); !bytes.Equal(value, number(7)) {
				t.Errorf("the first owner has %x", value)
			}
			wrote(t, "added=1")(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)))
			wrote(t, "deleted=0")(a.Delete(t.Context(), "flows", hexNumber(3)))
			wantLenAfter(t, 3*time.Second, 2, a, b)
		})
	}
}

// TestEditAfterUnnoticedChange: an operator's write wins over an earlier change that the agent has not seen yet.
func TestEditAfterUnnoticedChange(t *testing.T) {
	editPair(t, "hash", mapwatch.Shape{}, MapOptions{}, func(t *testing.T, a, b *rigNode) {
		a.write(t, 1, 1)
		pass(3 * time.Second)
		if err := a.m.Remove(number(1), 0); err != nil {
			t.Fatal(err)
		}
		a.write(t, 2, 1)
		pass(time.Microsecond)
		wrote(t, "changed=0")(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)))
		wrote(t, "changed=0")(a.Delete(t.Context(), "flows", hexNumber(2)))
		wantLenAfter(t, 3*time.Second, 1, a, b)
		if _, has := b.m.Get(number(1)); !has {
			t.Error("the program's delete has won")
		}
	})
}

func TestEditRenews(t *testing.T) {
	editPair(t, "expire", mapwatch.Shape{}, MapOptions{Expire: 12 * time.Second}, func(t *testing.T, a, b *rigNode) {
		o := LoadOptions{Value: hexNumber(1)}
		wrote(t, "added=3")(a.Load(t.Context(), "flows", keyList(1, 3), o))
		for range 6 {
			pass(5 * time.Second)
			wrote(t, "added=0 renewed=2")(a.Load(t.Context(), "flows", keyList(1, 2), o))
		}
		wantLenAfter(t, 0, 2, a, b)
	})
}

func TestEditFullMap(t *testing.T) {
	editPair(t, "hash", mapwatch.Shape{MaxEntries: 1200}, MapOptions{}, func(t *testing.T, a, b *rigNode) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		o := LoadOptions{Value: hexNumber(1), Progress: func(WriteReport) { cancel() }}
		if r, err := a.Load(ctx, "flows", keyList(1, 1200), o); !errors.Is(err, context.Canceled) || !r.Partial {
			t.Errorf("an interrupted load: %+v, %v", r, err)
		}
		ctx = t.Context()
		wrote(t, "added=688 renewed=512")(a.Load(ctx, "flows", keyList(1, 1200), o))
		wantLenAfter(t, time.Second, 1200, a, b)
		digest := b.state(t).Digest
		wrote(t, "line 601: the key does not fit")(b.Load(ctx, "flows", keyList(601, 1800), o))
		wrote(t, "does not fit")(b.Put(ctx, "flows", hexNumber(0), o.Value))
		o.Replace = true
		wrote(t, "--force")(b.Load(ctx, "flows", keyList(1, 0), o))
		wrote(t, "line 1001")(b.Load(ctx, "flows", io.MultiReader(keyList(1, 1000), strings.NewReader("x")), o))
		const counts = "added=600 renewed=600 changed=0 deleted=600"
		o.DryRun = true
		wrote(t, counts)(b.Load(ctx, "flows", keyList(601, 1800), o))
		if b.state(t).Digest != digest {
			t.Error("a refused load or a dry run has changed the map")
		}
		o.DryRun, o.Progress = false, func(WriteReport) {
			pass(100 * time.Millisecond)
			b.state(t) // The event loop is free between two chunks.
			for key := 601; key <= 1200; key++ {
				if _, has := a.m.Get(number(key)); !has {
					t.Fatalf("key %d is in both lists, and absent", key)
				}
			}
		}
		wrote(t, counts)(b.Load(ctx, "flows", keyList(601, 1800), o))
		wantLenAfter(t, time.Second, 1200, a, b)
		wrote(t, "deleted=1200")(a.Load(ctx, "flows", keyList(1, 0), LoadOptions{Replace: true, Force: true}))
		wantLenAfter(t, time.Second, 0, a, b)

		a.m.FailApply(1, mapwatch.ErrFull)
		wrote(t, "pending=1")(a.Put(ctx, "flows", hexNumber(1), o.Value))
		wantLenAfter(t, 3*time.Second, 1, a, b)
	})
	editPair(t, "LRU", mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 10}, MapOptions{}, func(t *testing.T, a, b *rigNode) {
		o := LoadOptions{Value: hexNumber(1)}
		wrote(t, "line 11")(a.Load(t.Context(), "flows", keyList(1, 11), o))
		wrote(t, "added=10")(a.Load(t.Context(), "flows", keyList(1, 10), o))
		pass(3 * time.Second)
		wrote(t, "added=1")(a.Put(t.Context(), "flows", hexNumber(11), o.Value))
		pass(3 * time.Second)
		if _, has := b.m.Get(number(11)); !has {
			t.Error("the new key is missing")
		}
	})
}

func TestEditPerCPUArray(t *testing.T) {
	editPair(t, "same", mapwatch.Shape{Type: mapwatch.TypePerCPUArray, MaxEntries: 4}, MapOptions{PerCPU: PerCPUSame}, func(t *testing.T, a, b *rigNode) {
		for _, c := range []struct {
			value uint64
			want  string
		}{{1, "added=1"}, {1, "renewed=1"}, {0, "deleted=1"}} {
			wrote(t, c.want)(a.Put(t.Context(), "flows", "3", hex.EncodeToString(everywhere(a.m, c.value)[:8])))
			pass(3 * time.Second)
			for _, n := range []*rigNode{a, b} {
				got := valuesOf(n.m, perCPUKey(n.m, 3))
				if got == nil && c.value != 0 || slices.ContainsFunc(got, func(v uint64) bool { return v != c.value }) {
					t.Errorf("%s has %v, want %d on each CPU", n.name, got, c.value)
				}
			}
		}
	})
}

func TestEditForbidden(t *testing.T) {
	for _, c := range []struct {
		options     MapOptions
		put, delete string
	}{
		{MapOptions{Direction: DirectionSend}, "direction=send", "direction=send"},
		{MapOptions{Direction: DirectionReceive}, "direction=receive", "direction=receive"},
		{MapOptions{Events: EventsDelete}, "events=delete", "deleted=0"},
		{MapOptions{Events: EventsUpdate}, "added=1", "events=update"},
		{MapOptions{Deletes: DeletesNone}, "added=1", "deletes=none"},
		{MapOptions{Only: "key[7:8]=2"}, "option only", "option only"},
		{MapOptions{Only: "value[7:8]=2"}, "option only", "deleted=0"},
	} {
		editPair(t, c.put, mapwatch.Shape{}, c.options, func(t *testing.T, a, _ *rigNode) {
			wrote(t, c.put)(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)))
			wrote(t, c.delete)(a.Delete(t.Context(), "flows", hexNumber(1)))
		})
	}
	editPair(t, "private", mapwatch.Shape{}, MapOptions{Only: "value[7:8]=2"}, func(t *testing.T, a, _ *rigNode) {
		a.write(t, 1, 1)
		wrote(t, "option only")(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(2)))
		wrote(t, "added=1")(a.Load(t.Context(), "flows", keyList(2, 2), LoadOptions{Value: hexNumber(2), Replace: true}))
		wantLenAfter(t, time.Second, 2, a)
	})
}

func TestEditOnStandby(t *testing.T) {
	need.Long(t)
	for _, timeout := range []time.Duration{0, time.Minute} {
		editPair(t, timeout.String(), mapwatch.Shape{}, MapOptions{Apply: ApplyTakeover, IdleTimeout: timeout}, func(t *testing.T, a, b *rigNode) {
			_, err := a.SetRole(t.Context(), RoleActive)
			if err != nil {
				t.Fatal(err)
			}
			a.write(t, 1, 1)
			pass(3 * time.Second)
			wrote(t, "added=2 renewed=0 changed=0 deleted=1")(b.Load(t.Context(), "flows", keyList(2, 3), LoadOptions{Value: hexNumber(1), Replace: true}))
			wantLenAfter(t, 3*time.Minute, 2, a)
			wantLenAfter(t, 0, 0, b)
			_, err = b.SetRole(t.Context(), RoleActive)
			if err != nil {
				t.Fatal(err)
			}
			wantLenAfter(t, 3*time.Second, 2, a, b)
		})
	}
}

func TestEditStartsTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a, b := r.addTimed(time.Hour), r.addTimed(2*time.Hour)
		pass(5 * time.Second)
		value := conntrack{lastSeen: uint64(a.uptime()), ifindex: 2, state: 1}
		wrote(t, "added=1")(a.Put(t.Context(), "flows", hex.EncodeToString(conntrackKey(1, 2)), hex.EncodeToString(value.bytes())))
		wantLenAfter(t, 30*time.Second, 1, a.rigNode, b.rigNode)
		wantLenAfter(t, 2*time.Minute, 0, a.rigNode, b.rigNode)
	})
}

// TestEditRestoresFields: a dump keeps its times and interfaces on a host with another uptime and other indexes.
func TestEditRestoresFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		a := r.addFieldHost(100*time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		b := r.addFieldHost(time.Hour, map[string]int{"eth0": 7, "wan0": 2})
		pass(5 * time.Second)
		key, value := hex.EncodeToString(conntrackKey(1, 2)), hex.EncodeToString(conntrack{lastSeen: uint64(a.uptime()), ifindex: 3, state: 1}.bytes())
		wrote(t, "has no name")(a.Put(t.Context(), "flows", hex.EncodeToString(conntrackKey(1, 9)), value))
		wrote(t, "added=1")(a.Put(t.Context(), "flows", key, value))
		dump := jsonDump(t, a.rigNode)
		wrote(t, "deleted=1")(a.Delete(t.Context(), "flows", key))
		pass(10 * time.Second)
		for want, file := range map[string]string{
			"make a new dump with": regexp.MustCompile(`,"shared_\w+":"\w+"`).ReplaceAllString(dump, ""),
			"other settings":       strings.Replace(dump, `"shared_fields":"`, `"shared_fields":"0`, 1),
			"added=1":              dump,
		} {
			wrote(t, want)(b.Load(t.Context(), "flows", strings.NewReader(file), LoadOptions{}))
		}
		if got, has := b.sees(1, 7); !has || got.ifindex != 2 || b.uptime()-time.Duration(got.lastSeen) != 10*time.Second {
			t.Errorf("restored %+v (%t) at an uptime of %s", got, has, b.uptime())
		}
	})
}

// TestEditRestoresWideTime: a time of eight bytes is translated, too, although both of its forms have the same size.
func TestEditRestoresWideTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{})
		onlyTime := func(c *Config) { c.Maps[0].Fields = "value[0:8]: time" }
		a, b := r.addFieldHost(100*time.Hour, nil, onlyTime), r.addFieldHost(time.Hour, nil, onlyTime)
		plain := r.addFieldHost(time.Hour, nil, func(c *Config) { c.Maps[0].Fields = "" })
		pass(5 * time.Second)
		key, value := hex.EncodeToString(conntrackKey(1, 2)), hex.EncodeToString(conntrack{lastSeen: uint64(a.uptime())}.bytes())
		wrote(t, "added=1")(a.Put(t.Context(), "flows", key, value))
		dump := jsonDump(t, a.rigNode)
		older := regexp.MustCompile(`,"shared_\w+":"\w+"`).ReplaceAllString(dump, "")
		pass(10 * time.Second)
		wrote(t, "other settings")(plain.Load(t.Context(), "flows", strings.NewReader(dump), LoadOptions{}))
		wrote(t, "make a new dump with")(b.Load(t.Context(), "flows", strings.NewReader(older), LoadOptions{}))
		wrote(t, "renewed=1")(b.Load(t.Context(), "flows", strings.NewReader(dump), LoadOptions{}))
		if got, has := b.sees(1, 2); !has || b.uptime()-time.Duration(got.lastSeen) != 10*time.Second {
			t.Errorf("restored %+v (%t) at an uptime of %s", got, has, b.uptime())
		}
	})
}
