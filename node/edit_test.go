package node_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

func TestRefusedListRenews(t *testing.T) {
	for name, test := range map[string]struct {
		file   func() io.Reader
		dryRun bool
		left   int
	}{
		"too long":   {func() io.Reader { return io.MultiReader(keyList(100, 120), keyList(1, 8)) }, false, 8},
		"turnover":   {func() io.Reader { return keyList(4, 12) }, false, 5},
		"a bad line": {func() io.Reader { return io.MultiReader(keyList(1, 2), strings.NewReader("x\n"), keyList(3, 9)) }, false, 8},
		"a dry run":  {func() io.Reader { return keyList(1, 20) }, true, 0},
	} {
		editPair(t, name, mapwatch.Shape{MaxEntries: 10}, node.MapOptions{Expire: time.Minute}, func(t *testing.T, a, b *nodetest.Member) {
			o := node.LoadOptions{Value: "0x" + strings.Repeat("01", a.Map.Shape().ValueBytes)}
			wrote(t, "added=8")(a.Load(t.Context(), "flows", keyList(1, 8), o))
			nodetest.Pass(50 * time.Second)
			o.DryRun = test.dryRun
			if _, err := a.Load(t.Context(), "flows", test.file(), o); !errors.Is(err, node.ErrInput) {
				t.Fatalf("the load is not refused: %v", err)
			}
			if a.MapStatus(t).LoadRefused.IsZero() != test.dryRun {
				t.Errorf("the status has a refusal at %s", a.MapStatus(t).LoadRefused)
			}
			wantLenAfter(t, 45*time.Second, test.left, a, b)
			o.DryRun = false
			if wrote(t, "added=1")(a.Load(t.Context(), "flows", keyList(50, 50), o)); !a.MapStatus(t).LoadRefused.IsZero() {
				t.Error("the status keeps the refusal after a good load")
			}
		})
	}
}

// A refused list renews what its prefixes cover, even beyond the limit on their expansion.
func TestRefusedListRenewsWithinPrefixes(t *testing.T) {
	var wide strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&wide, "%d.%d.0.0/16\n", 20+i/256, i%256)
	}
	for _, key := range []string{"ipv4", "ipv4-host-order"} {
		editPair(t, key, mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 10}, node.MapOptions{Expire: time.Minute, Key: key}, func(t *testing.T, a, b *nodetest.Member) {
			load := func(file, value string) (node.WriteReport, error) {
				return a.Load(t.Context(), "flows", strings.NewReader(file), node.LoadOptions{Value: value})
			}
			wrote(t, "added=6")(load("20.0.0.1\n20.0.9.9\n23.0.255.255\n192.0.2.1\n192.0.2.2\n198.51.100.31\n", "1"))
			wrote(t, "added=2")(load("21.0.0.1\n21.0.0.2\n", "2"))
			nodetest.Pass(50 * time.Second)
			_, err := load(wide.String()+"192.0.2.1\n198.51.100.0/27\n", "1")
			if !errors.Is(err, node.ErrInput) || !strings.Contains(err.Error(), "line 1: ") || !strings.Contains(err.Error(), "renewed (5)") {
				t.Errorf("got %v", err)
			}
			wantLenAfter(t, 45*time.Second, 5, a, b)
		})
	}
}

// editPair runs f with two members whose maps have that shape and these options, once for each kind
// of capture.
func editPair(t *testing.T, name string, shape mapwatch.Shape, o node.MapOptions, f func(t *testing.T, a, b *nodetest.Member)) {
	for _, mode := range []mapwatch.Mode{node.DefaultConfig().Capture, mapwatch.ModeScan} {
		t.Run(fmt.Sprint(name, " ", mode), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				for i := range 2 {
					c, kernel, m := r.Prepare(i, shape)
					c.Maps[0].MapOptions, c.Capture = o, mode
					r.Start(c, kernel, m)
				}
				nodetest.Pass(5 * time.Second)
				f(t, r.Members[0], r.Members[1])
			})
		})
	}
}

func hexNumber(n int) string { return hex.EncodeToString(nodetest.Number(n)) }

// keyList returns a list of the keys from first to last.
func keyList(first, last int) io.Reader {
	var list bytes.Buffer
	for key := first; key <= last; key++ {
		fmt.Fprintln(&list, hexNumber(key))
	}
	return &list
}

// wrote returns a check that the counts or the error of a write contain want.
func wrote(t *testing.T, want string) func(node.WriteReport, error) {
	return func(r node.WriteReport, err error) {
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
func wantLenAfter(t *testing.T, d time.Duration, want int, nodes ...*nodetest.Member) {
	t.Helper()
	nodetest.Pass(d)
	for _, n := range nodes {
		if got := n.Map.Len(); got != want {
			t.Errorf("%s has %d elements, want %d", n.Name, got, want)
		}
	}
}

func jsonDump(t *testing.T, n *nodetest.Member) string {
	var dump strings.Builder
	if err := n.Entries(t.Context(), "flows", true, func(entries []node.Entry) error {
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
	for name, o := range map[string]node.MapOptions{
		"plain":             {},
		"newest":            {Deletes: node.DeletesNewest},
		"newest and expire": {Deletes: node.DeletesNewest, Expire: time.Hour},
		"idle":              {IdleTimeout: time.Minute},
		"idle with local":   {IdleTimeout: time.Minute, Fields: "value[0:4]: local"},
		"idle with time":    {IdleTimeout: time.Minute, Fields: "value[0:4]: time s"},
		"count":             {Fields: "value[0:4]: count"},
	} {
		editPair(t, name, mapwatch.Shape{}, o, func(t *testing.T, a, b *nodetest.Member) {
			a.Write(t, 1, 1)
			a.Write(t, 2, 1)
			nodetest.Pass(3 * time.Second)
			wrote(t, "deleted=1")(b.Delete(t.Context(), "flows", hexNumber(1)))
			wrote(t, "changed=1")(b.Put(t.Context(), "flows", hexNumber(2), hexNumber(7)))
			wantLenAfter(t, 20*time.Second, 1, a, b)
			if value, _ := a.Map.Get(nodetest.Number(2)); !bytes.Equal(value, nodetest.Number(7)) {
				t.Errorf("the first owner has %x", value)
			}
			wrote(t, "added=1")(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)))
			wrote(t, "deleted=0")(a.Delete(t.Context(), "flows", hexNumber(3)))
			wantLenAfter(t, 3*time.Second, 2, a, b)
		})
	}
}

// TestEditAfterUnnoticedChange checks that an operator's write wins over an earlier change that the
// agent has not seen yet.
func TestEditAfterUnnoticedChange(t *testing.T) {
	editPair(t, "hash", mapwatch.Shape{}, node.MapOptions{}, func(t *testing.T, a, b *nodetest.Member) {
		a.Write(t, 1, 1)
		nodetest.Pass(3 * time.Second)
		if err := a.Map.Remove(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		a.Write(t, 2, 1)
		nodetest.Pass(time.Microsecond)
		wrote(t, "changed=0")(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)))
		wrote(t, "changed=0")(a.Delete(t.Context(), "flows", hexNumber(2)))
		wantLenAfter(t, 3*time.Second, 1, a, b)
		if _, has := b.Map.Get(nodetest.Number(1)); !has {
			t.Error("the program's delete has won")
		}
	})
}

func TestEditRenews(t *testing.T) {
	editPair(t, "expire", mapwatch.Shape{}, node.MapOptions{Expire: 12 * time.Second}, func(t *testing.T, a, b *nodetest.Member) {
		o := node.LoadOptions{Value: hexNumber(1)}
		wrote(t, "added=3")(a.Load(t.Context(), "flows", keyList(1, 3), o))
		for range 6 {
			nodetest.Pass(5 * time.Second)
			wrote(t, "added=0 renewed=2")(a.Load(t.Context(), "flows", keyList(1, 2), o))
		}
		wantLenAfter(t, 0, 2, a, b)
	})
}

func TestEditFullMap(t *testing.T) {
	editPair(t, "hash", mapwatch.Shape{MaxEntries: 1200}, node.MapOptions{}, func(t *testing.T, a, b *nodetest.Member) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		o := node.LoadOptions{Value: hexNumber(1), Progress: func(node.WriteReport) { cancel() }}
		if r, err := a.Load(ctx, "flows", keyList(1, 1200), o); !errors.Is(err, context.Canceled) || !r.Partial {
			t.Errorf("an interrupted load: %+v, %v", r, err)
		}
		ctx = t.Context()
		wrote(t, "added=688 renewed=512")(a.Load(ctx, "flows", keyList(1, 1200), o))
		wantLenAfter(t, time.Second, 1200, a, b)
		digest := b.MapStatus(t).Digest
		wrote(t, "line 601: the key does not fit")(b.Load(ctx, "flows", keyList(601, 1800), o))
		wrote(t, "does not fit")(b.Put(ctx, "flows", hexNumber(0), o.Value))
		o.Replace = true
		wrote(t, "--force")(b.Load(ctx, "flows", keyList(1, 0), o))
		wrote(t, "line 1001")(b.Load(ctx, "flows", io.MultiReader(keyList(1, 1000), strings.NewReader("x")), o))
		const counts = "added=600 renewed=600 changed=0 deleted=600"
		o.DryRun = true
		wrote(t, counts)(b.Load(ctx, "flows", keyList(601, 1800), o))
		if b.MapStatus(t).Digest != digest {
			t.Error("a refused load or a dry run has changed the map")
		}
		o.DryRun, o.Progress = false, func(node.WriteReport) {
			nodetest.Pass(100 * time.Millisecond)
			b.MapStatus(t) // The event loop is free between two chunks.
			for key := 601; key <= 1200; key++ {
				if _, has := a.Map.Get(nodetest.Number(key)); !has {
					t.Fatalf("key %d is in both lists, and absent", key)
				}
			}
		}
		wrote(t, counts)(b.Load(ctx, "flows", keyList(601, 1800), o))
		wantLenAfter(t, time.Second, 1200, a, b)
		wrote(t, "deleted=1200")(a.Load(ctx, "flows", keyList(1, 0), node.LoadOptions{Replace: true, Force: true}))
		wantLenAfter(t, time.Second, 0, a, b)

		a.Map.FailApply(1, mapwatch.ErrFull)
		wrote(t, "pending=1")(a.Put(ctx, "flows", hexNumber(1), o.Value))
		wantLenAfter(t, 3*time.Second, 1, a, b)
	})
	editPair(t, "LRU", mapwatch.Shape{Type: mapwatch.TypeLRUHash, MaxEntries: 10}, node.MapOptions{}, func(t *testing.T, a, b *nodetest.Member) {
		o := node.LoadOptions{Value: hexNumber(1)}
		wrote(t, "line 11")(a.Load(t.Context(), "flows", keyList(1, 11), o))
		wrote(t, "added=10")(a.Load(t.Context(), "flows", keyList(1, 10), o))
		nodetest.Pass(3 * time.Second)
		wrote(t, "added=1")(a.Put(t.Context(), "flows", hexNumber(11), o.Value))
		nodetest.Pass(3 * time.Second)
		if _, has := b.Map.Get(nodetest.Number(11)); !has {
			t.Error("the new key is missing")
		}
	})
}

func TestEditPerCPUArray(t *testing.T) {
	editPair(t, "same", mapwatch.Shape{Type: mapwatch.TypePerCPUArray, MaxEntries: 4}, node.MapOptions{PerCPU: node.PerCPUSame}, func(t *testing.T, a, b *nodetest.Member) {
		for _, c := range []struct {
			value uint64
			want  string
		}{{1, "added=1"}, {1, "renewed=1"}, {0, "deleted=1"}} {
			wrote(t, c.want)(a.Put(t.Context(), "flows", "3", hex.EncodeToString(nodetest.Everywhere(a.Map, c.value)[:8])))
			nodetest.Pass(3 * time.Second)
			for _, n := range []*nodetest.Member{a, b} {
				got := nodetest.ValuesOf(n.Map, nodetest.PerCPUKey(n.Map, 3))
				if got == nil && c.value != 0 || slices.ContainsFunc(got, func(v uint64) bool { return v != c.value }) {
					t.Errorf("%s has %v, want %d on each CPU", n.Name, got, c.value)
				}
			}
		}
	})
}

func TestEditForbidden(t *testing.T) {
	for _, c := range []struct {
		options     node.MapOptions
		put, delete string
	}{
		{node.MapOptions{Direction: node.DirectionSend}, "direction=send", "direction=send"},
		{node.MapOptions{Direction: node.DirectionReceive}, "direction=receive", "direction=receive"},
		{node.MapOptions{Events: node.EventsDelete}, "events=delete", "deleted=0"},
		{node.MapOptions{Events: node.EventsUpdate}, "added=1", "events=update"},
		{node.MapOptions{Deletes: node.DeletesNone}, "added=1", "deletes=none"},
		{node.MapOptions{Only: "key[7:8]=2"}, "option only", "option only"},
		{node.MapOptions{Only: "value[7:8]=2"}, "option only", "deleted=0"},
	} {
		editPair(t, c.put, mapwatch.Shape{}, c.options, func(t *testing.T, a, _ *nodetest.Member) {
			wrote(t, c.put)(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)))
			wrote(t, c.delete)(a.Delete(t.Context(), "flows", hexNumber(1)))
		})
	}
	editPair(t, "private", mapwatch.Shape{}, node.MapOptions{Only: "value[7:8]=2"}, func(t *testing.T, a, _ *nodetest.Member) {
		a.Write(t, 1, 1)
		wrote(t, "option only")(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(2)))
		wrote(t, "added=1")(a.Load(t.Context(), "flows", keyList(2, 2), node.LoadOptions{Value: hexNumber(2), Replace: true}))
		wantLenAfter(t, time.Second, 2, a)
	})
}

func TestEditOnStandby(t *testing.T) {
	need.Long(t)
	for _, timeout := range []time.Duration{0, time.Minute} {
		editPair(t, timeout.String(), mapwatch.Shape{}, node.MapOptions{Apply: node.ApplyTakeover, IdleTimeout: timeout}, func(t *testing.T, a, b *nodetest.Member) {
			_, err := a.SetRole(t.Context(), node.RoleActive)
			if err != nil {
				t.Fatal(err)
			}
			a.Write(t, 1, 1)
			nodetest.Pass(3 * time.Second)
			wrote(t, "added=2 renewed=0 changed=0 deleted=1")(b.Load(t.Context(), "flows", keyList(2, 3), node.LoadOptions{Value: hexNumber(1), Replace: true}))
			wantLenAfter(t, 3*time.Minute, 2, a)
			wantLenAfter(t, 0, 0, b)
			_, err = b.SetRole(t.Context(), node.RoleActive)
			if err != nil {
				t.Fatal(err)
			}
			wantLenAfter(t, 3*time.Second, 2, a, b)
		})
	}
}

func TestEditStartsTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a, b := r.AddTimedTracker(time.Hour), r.AddTimedTracker(2*time.Hour)
		nodetest.Pass(5 * time.Second)
		value := nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Ifindex: 2, State: 1}
		wrote(t, "added=1")(a.Put(t.Context(), "flows", hex.EncodeToString(nodetest.ConntrackKey(1, 2)), hex.EncodeToString(value.Bytes())))
		wantLenAfter(t, 30*time.Second, 1, a.Member, b.Member)
		wantLenAfter(t, 2*time.Minute, 0, a.Member, b.Member)
	})
}

// TestEditRestoresFields checks that a dump keeps its times and interfaces on a host with another
// uptime and other indexes.
func TestEditRestoresFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		a := r.AddFieldHost(100*time.Hour, map[string]int{"eth0": 2, "wan0": 3})
		b := r.AddFieldHost(time.Hour, map[string]int{"eth0": 7, "wan0": 2})
		nodetest.Pass(5 * time.Second)
		key, value := hex.EncodeToString(nodetest.ConntrackKey(1, 2)), hex.EncodeToString(nodetest.Conntrack{LastSeen: uint64(a.Uptime()), Ifindex: 3, State: 1}.Bytes())
		wrote(t, "has no name")(a.Put(t.Context(), "flows", hex.EncodeToString(nodetest.ConntrackKey(1, 9)), value))
		wrote(t, "added=1")(a.Put(t.Context(), "flows", key, value))
		dump := jsonDump(t, a.Member)
		wrote(t, "deleted=1")(a.Delete(t.Context(), "flows", key))
		nodetest.Pass(10 * time.Second)
		for want, file := range map[string]string{
			"make a new dump with": regexp.MustCompile(`,"shared_\w+":"\w+"`).ReplaceAllString(dump, ""),
			"other settings":       strings.Replace(dump, `"shared_fields":"`, `"shared_fields":"0`, 1),
			"added=1":              dump,
		} {
			wrote(t, want)(b.Load(t.Context(), "flows", strings.NewReader(file), node.LoadOptions{}))
		}
		if got, has := b.Sees(1, 7); !has || got.Ifindex != 2 || b.Uptime()-time.Duration(got.LastSeen) != 10*time.Second {
			t.Errorf("restored %+v (%t) at an uptime of %s", got, has, b.Uptime())
		}
	})
}

// TestEditRestoresWideTime checks that a time of eight bytes is translated, too, although both of
// its forms have the same size.
func TestEditRestoresWideTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		onlyTime := func(c *node.Config) { c.Maps[0].Fields = "value[0:8]: time" }
		a, b := r.AddFieldHost(100*time.Hour, nil, onlyTime), r.AddFieldHost(time.Hour, nil, onlyTime)
		plain := r.AddFieldHost(time.Hour, nil, func(c *node.Config) { c.Maps[0].Fields = "" })
		nodetest.Pass(5 * time.Second)
		key, value := hex.EncodeToString(nodetest.ConntrackKey(1, 2)), hex.EncodeToString(nodetest.Conntrack{LastSeen: uint64(a.Uptime())}.Bytes())
		wrote(t, "added=1")(a.Put(t.Context(), "flows", key, value))
		dump := jsonDump(t, a.Member)
		older := regexp.MustCompile(`,"shared_\w+":"\w+"`).ReplaceAllString(dump, "")
		nodetest.Pass(10 * time.Second)
		wrote(t, "other settings")(plain.Load(t.Context(), "flows", strings.NewReader(dump), node.LoadOptions{}))
		wrote(t, "make a new dump with")(b.Load(t.Context(), "flows", strings.NewReader(older), node.LoadOptions{}))
		wrote(t, "renewed=1")(b.Load(t.Context(), "flows", strings.NewReader(dump), node.LoadOptions{}))
		if got, has := b.Sees(1, 2); !has || b.Uptime()-time.Duration(got.LastSeen) != 10*time.Second {
			t.Errorf("restored %+v (%t) at an uptime of %s", got, has, b.Uptime())
		}
	})
}

// TestDeleteIdleConnection checks that other members receive an operator's delete of a long idle
// connection. The tombstone has the time of the last use, so it could be collected at once.
func TestDeleteIdleConnection(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		interfaces := map[string]int{"eth0": 2}
		set := func(c *node.Config) { c.Maps[0].Deletes, c.Maps[0].Refresh = node.DeletesNewest, 15*time.Second }
		a, b := r.AddFieldHost(time.Hour, interfaces, set), r.AddFieldHost(2*time.Hour, interfaces, set)
		nodetest.Pass(5 * time.Second)
		key, now := nodetest.ConntrackKey(1, 2), a.Uptime()
		value := nodetest.Conntrack{LastSeen: uint64(now), Seconds: uint32(now.Seconds()), Ifindex: 2}
		if err := a.Map.Write(key, value.Bytes(), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(5 * time.Minute)
		if b.Map.Len() != 1 {
			t.Fatal("the other host does not have it")
		}
		if err := a.Map.Remove(key, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(100 * time.Millisecond)
		if b.Map.Len() != 0 {
			t.Error("the other host still has it")
		}
	})
}

// A write without a value gets one only from a profile that knows a single value for such a map.
// Other errors name an example.
func TestProfileSuppliesValue(t *testing.T) {
	for _, test := range []struct {
		profile, name string
		valueBytes    int
		example       string // example is a part of the error, or empty if the profile supplies the value.
	}{
		{"dnsdist", "addr-v4", 8, ""},
		{"dnsdist", "addr-v4", 16, "0x00000000000000000100000000000000 drops"}, // Zeros would let the client pass.
		{"xdp-filter", "filter_ipv4", 8, "1 matches packets from"},
		{"", "flows", 2, "such as 1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, ctx := nodetest.New(t, 1, nodetest.LAN), t.Context()
			shape := mapwatch.Shape{KeyBytes: 4, ValueBytes: test.valueBytes}
			if test.profile == "xdp-filter" {
				shape.Type, shape.CPUs = mapwatch.TypePerCPUHash, 2
			}
			c, kernel, m := r.Prepare(0, shape)
			c.Maps = []node.MapConfig{{Name: test.name, Target: nodetest.Pin, MapOptions: node.MapOptions{Profile: test.profile}}}
			a := r.Start(c, kernel, m)
			nodetest.Pass(15 * time.Second)
			_, put := a.Put(ctx, test.name, "192.0.2.1", "")
			_, load := a.Load(ctx, test.name, strings.NewReader("192.0.2.2\n"), node.LoadOptions{})
			written := 0
			for _, err := range []error{put, load} {
				if err == nil {
					written++
				}
				if (err == nil) != (test.example == "") || err != nil && (!errors.Is(err, node.ErrInput) || !strings.Contains(err.Error(), test.example)) {
					t.Errorf("%+v: %v", test, err)
				}
			}
			wantLenAfter(t, time.Second, written, a)
			dump := fmt.Sprintf(`{"map":"m","key":"c0000203","value":"%0*x"}`, 2*test.valueBytes, 1)
			if _, err := a.Load(ctx, test.name, strings.NewReader(dump), node.LoadOptions{}); err != nil && strings.Contains(err.Error(), "--value") {
				t.Errorf("%+v: a dump is taken to have --value: %v", test, err)
			}
		})
	}
}

// A feed must not cut a member off, but an operator may put an allow rule, and renew or restore it.
func TestWriteThatCoversMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.Start(r.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: 1}))
		nodetest.Pass(15 * time.Second)
		own := netip.MustParseAddrPort(a.Members()[0].Addr).Addr().String()
		load := func(file, value string) (node.WriteReport, error) {
			return a.Load(t.Context(), "flows", strings.NewReader(file), node.LoadOptions{Value: value})
		}
		const covers = "covers the address of a member"
		wrote(t, covers)(load("192.0.2.1\n"+own, "01"))
		wrote(t, "added=1")(load(`{"key": "`+own+`", "value": 2, "node": "a", "time": "2000-01-01T00:00:00Z"}`, ""))
		report, err := a.Put(t.Context(), "flows", own, "01")
		if err != nil || report.Changed != 1 || !strings.Contains(report.Warnings, covers) {
			t.Errorf("put: %+v, %v", report, err)
		}
		wrote(t, "added=1 renewed=1")(load("192.0.2.1\n::ffff:"+own, "01"))
		wrote(t, covers)(load(own, "02"))
		allowing := node.LoadOptions{Value: "02", Allow: "members"}
		wrote(t, "host bits")(a.Load(t.Context(), "flows", strings.NewReader(own+"\n192.0.2.1/30"), allowing))
		wrote(t, "changed=1")(a.Load(t.Context(), "flows", strings.NewReader(own), allowing))
		key, err := a.ParseKey(t.Context(), "flows", "::ffff:192.0.2.1")
		if err != nil || string(key) != "\xc0\x00\x02\x01" {
			t.Errorf("a lookup has the key %x, %v", key, err)
		}
	})
}

func TestLoadDeletesListedKeys(t *testing.T) {
	editPair(t, "hash", mapwatch.Shape{}, node.MapOptions{}, func(t *testing.T, a, b *nodetest.Member) {
		wrote(t, "added=10")(a.Load(t.Context(), "flows", keyList(1, 10), node.LoadOptions{Value: hexNumber(1)}))
		wrote(t, "line 4")(a.Load(t.Context(), "flows", io.MultiReader(keyList(1, 3), strings.NewReader("x")), node.LoadOptions{Delete: true}))
		if !a.MapStatus(t).LoadRefused.IsZero() {
			t.Error("a refused batch of deletes counts as a refused list")
		}
		wrote(t, "line 1")(a.Load(t.Context(), "flows", strings.NewReader("x"), node.LoadOptions{Value: hexNumber(1)}))
		wrote(t, "deleted=4")(a.Load(t.Context(), "flows", keyList(7, 12), node.LoadOptions{Delete: true}))
		if a.MapStatus(t).LoadRefused.IsZero() {
			t.Error("a batch of deletes counts as a good list")
		}
		wantLenAfter(t, time.Second, 6, a, b)
	})
}

func TestPutZeroesNothingInSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		value := wideStruct("action", "until", "hits", "priority")
		c, kernel, m := r.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: value.Bytes})
		m.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, value)
		nodetest.NewFieldHost(&c, time.Hour, nil)
		c.Maps[0].Fields = "value.until: time\nvalue.hits: local"
		a := r.Start(c, kernel, m)
		nodetest.Pass(15 * time.Second)
		for _, step := range []struct{ value, want string }{
			{"action=1 hits=3", "added=1"},
			{"priority=7", "omits value.action"},
			{"priority=7", "'{action: 1, until: 0, hits: 0, priority: 7}'"},
			{"{action: 1, until: 0, hits: 0, priority: 7}", "changed=1"},
			{"action=1 priority=7 hits=5", "local bytes"},
			{"action=0 priority=7 until=+1h", "changed=1"},
			{"priority=7 until=+2h", "changed=1"},
			{"priority=8", "omits value.until"},
			{"until=+1h", "'{action: 0, until: +1h, hits: 0, priority: 7}'"},
			{"action=1 value[8:16]=+1h", "omits value.priority"},
			{"value[8:16]=+1h", "omits value.priority"},
			{"action=1\u00a0until=0", "omits value.priority"},
		} {
			wrote(t, step.want)(a.Put(t.Context(), "flows", "7", step.value))
		}
		m.Lose(1, fake.Silent)
		element, _ := value.Parse("action=2 hits=9")
		if err := m.Write([]byte{8, 8, 8, 8}, element, 0); err != nil {
			t.Fatal(err)
		}
		wrote(t, "'{action: 2, until: 0, hits: 0, priority: 7}'")(a.Put(t.Context(), "flows", "0x08080808", "priority=7"))
	})
}
