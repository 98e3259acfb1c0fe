package node_test

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestEntry checks that Entry returns an entry in any state together with the element that the kernel holds.
func TestEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		c, kernel, m := r.Prepare(1, mapwatch.Shape{MaxEntries: 2})
		b := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		for i := range 3 {
			a.Write(t, i, 10+i)
			nodetest.Pass(time.Second)
		}
		e := b.EntryAt(t, nodetest.Number(1))
		if e.Map != "flows" || e.Key != hexOf(1) || e.Value != hexOf(11) || e.Deleted || e.Node != "n0" || e.Pending || e.Evicted || e.KeyText != "" || e.ValueText != "" {
			t.Errorf("%+v", e)
		}
		if e.Kernel == nil || *e.Kernel != (node.KernelValue{Present: true, Value: hexOf(11), Alike: true}) {
			t.Errorf("kernel: %+v", e.Kernel)
		}
		if own := a.EntryAt(t, nodetest.Number(1)); !own.Time.Equal(e.Time) || own.Logical != e.Logical || e.Time.Location() != time.UTC {
			t.Errorf("%v and %v", own.Time, e.Time)
		}
		if e := b.EntryAt(t, nodetest.Number(2)); !e.Pending || e.Kernel == nil || e.Kernel.Present || e.Value != hexOf(12) {
			t.Errorf("refused by the kernel: %+v, %+v", e, e.Kernel)
		}
		a.Map.Remove(nodetest.Number(0), 0)
		nodetest.Pass(5 * time.Second)
		if e := b.EntryAt(t, nodetest.Number(0)); !e.Deleted || e.Value != "" || e.Pending || e.Kernel == nil || e.Kernel.Present {
			t.Errorf("a tombstone: %+v, %+v", e, e.Kernel)
		}
		if e := b.EntryAt(t, nodetest.Number(2)); e.Pending || !e.Kernel.Present {
			t.Errorf("there is room: %+v, %+v", e, e.Kernel)
		}
		a.Map.Lose(1, fake.Silent)
		a.Write(t, 7, 77)
		e = a.EntryAt(t, nodetest.Number(7))
		if e.Node != "" || e.Value != "" || e.Deleted || e.Kernel == nil || *e.Kernel != (node.KernelValue{Present: true, Value: hexOf(77)}) {
			t.Errorf("just in the kernel: %+v, %+v", e, e.Kernel)
		}
		a.Map.Misread(1) // the bytes of another key, once
		if e := a.EntryAt(t, nodetest.Number(7)); e.Kernel == nil || e.Kernel.Value != hexOf(77) {
			t.Errorf("%+v", e.Kernel)
		}
		for _, bad := range []struct {
			mapName string
			key     []byte
			want    error
		}{
			{"flow", nodetest.Number(1), node.ErrUnknownMap},
			{"flows", nodetest.Number(99), node.ErrUnknownKey},
			{"flows", nodetest.Number(1)[1:], node.ErrKey},
			{"flows", nil, node.ErrKey},
		} {
			if _, err := a.Entry(t.Context(), bad.mapName, bad.key); !errors.Is(err, bad.want) {
				t.Errorf("map %s, key %x: %v", bad.mapName, bad.key, err)
			}
		}
	})
}

// TestEntryFound checks that a pre-existing entry shows when the agent found it, because its write time is unknown. It loses to
// every change.
func TestEntryFound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{})
		if err := m.Write(nodetest.Number(1), nodetest.Number(11), 0); err != nil {
			t.Fatal(err)
		}
		began := time.Now().Truncate(time.Second)
		a := r.Start(c, kernel, m)
		b := r.Add()
		nodetest.Pass(5 * time.Second)
		for _, n := range []*nodetest.Member{a, b} {
			if e := n.EntryAt(t, nodetest.Number(1)); !e.Found || e.Node != "n0" || e.Value != hexOf(11) || e.Time.Before(began) || e.Time.After(began.Add(time.Second)) {
				t.Errorf("found at the start, at %v: %+v", began, e)
			}
		}
		b.Write(t, 1, 12)
		nodetest.Pass(time.Second)
		if e := a.EntryAt(t, nodetest.Number(1)); e.Found || e.Value != hexOf(12) || !e.Time.After(began) {
			t.Errorf("written after the start: %+v", e)
		}
	})
}

// TestEntryEvicted checks that Entry reports that the kernel has evicted a key.
func TestEntryEvicted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddLRU("")
		nodetest.Pass(5 * time.Second)
		a.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		if err := a.Map.Evict(nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		if e := a.EntryAt(t, nodetest.Number(1)); !e.Evicted || e.Pending || e.Kernel == nil || e.Kernel.Present || e.Value != hexOf(1) {
			t.Errorf("%+v, %+v", e, e.Kernel)
		}
	})
}

// TestEntryOfTrie checks that bits beyond a prefix are no part of the key.
func TestEntryOfTrie(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{Type: mapwatch.TypeLPMTrie})
		a := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		key := append(binary.NativeEndian.AppendUint32(nil, 8), 10, 0, 0, 0)
		if err := m.Write(key, nodetest.Number(1), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		loose := append(binary.NativeEndian.AppendUint32(nil, 8), 10, 1, 2, 3)
		if e := a.EntryAt(t, loose); e.Node != "n0" || e.Kernel == nil || !e.Kernel.Present {
			t.Errorf("%+v", e)
		}
		if loose[5] != 1 {
			t.Error("the caller's key was written to")
		}
		typed := hexText(loose)
		if got, err := a.ParseKey(t.Context(), "flows", typed); err != nil || string(got) != string(key) {
			t.Errorf("%x: %v", got, err)
		}
	})
}

// TestEntryTypes checks that Entry formats keys and values by the map's types, and accepts keys in that form.
func TestEntryTypes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: 1})
		k := &witness{Kernel: kernel, key: layout.Layout{Kind: "int", Type: "__u32", Bytes: 4}, value: layout.Layout{Kind: "bool", Type: "_Bool", Bytes: 1}}
		c.Kernel = k
		a := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		v := viewOf(t, a, "flows")
		key, value := []byte{1, 2, 3, 4}, []byte{1}
		if err := m.Write(key, value, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(time.Second)
		keyText, valueText := k.key.Format(key), k.value.Format(value)
		e := a.EntryAt(t, key)
		if e.KeyText != keyText || e.ValueText != valueText || e.Kernel.ValueText != valueText {
			t.Errorf("%+v, %+v", e, e.Kernel)
		}
		if changes := v.got(); len(changes) != 1 || changes[0].KeyText != keyText || changes[0].ValueText != valueText {
			t.Errorf("%+v", changes)
		}
		v.end(t)
		if err := a.Entries(t.Context(), "flows", false, func(some []node.Entry) error {
			if len(some) != 1 || some[0].KeyText != keyText || some[0].ValueText != valueText {
				t.Errorf("%+v", some)
			}
			return nil
		}); err != nil {
			t.Error(err)
		}
		gotKey, gotValue, err := a.Layouts(t.Context(), "flows")
		if err != nil || gotKey.Type != "__u32" || gotValue.Type != "_Bool" {
			t.Errorf("%+v, %+v: %v", gotKey, gotValue, err)
		}
		if _, _, err := a.Layouts(t.Context(), "flow"); !errors.Is(err, node.ErrUnknownMap) {
			t.Error(err)
		}
		// Text that is not the whole key in hex is parsed by the key's type.
		want, wrong := k.key.Parse("0x10")
		if got, err := a.ParseKey(t.Context(), "flows", "0x10"); (wrong == nil && len(want) == 4) != (err == nil) || string(got) != string(want) {
			t.Errorf("%x: %v; the type says %x, %v", got, err, want, wrong)
		}
		if _, err := a.ParseKey(t.Context(), "flows", "no number"); !errors.Is(err, node.ErrKey) {
			t.Error(err)
		}
	})
}

func hexText(b []byte) string {
	var s strings.Builder
	for _, x := range b {
		s.WriteByte("0123456789abcdef"[x>>4])
		s.WriteByte("0123456789abcdef"[x&15])
	}
	return s.String()
}

func TestParseKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.Add()
		nodetest.Pass(5 * time.Second)
		for _, good := range []string{
			"00000000000000ff", "0x00000000000000FF", "0X00000000000000ff", "00 00 00 00 00 00 00 ff", "00:00:00:00:00:00:00:ff",
			"0x00 0x00 0x00 0x00 0x00 0x00 0x00 0xff", " 00000000 000000ff\n", "0000:0000:0000:00ff",
		} {
			if key, err := a.ParseKey(t.Context(), "flows", good); err != nil || string(key) != string(nodetest.Number(255)) {
				t.Errorf("%q is %x: %v", good, key, err)
			}
		}
		for _, bad := range []string{
			"", " ", "0x", "ff", "00000000000000f", "00000000000000fff", "00000000000000fg", "0x0x000000000000ff", "00 00 00 00 00 00 00 0x", "port=5", strings.Repeat("0", 1<<16),
		} {
			key, err := a.ParseKey(t.Context(), "flows", bad)
			if !errors.Is(err, node.ErrKey) || !strings.Contains(err.Error(), "8 bytes") || len(err.Error()) > 300 {
				t.Errorf("%.20q is %x: %v", bad, key, err)
			}
		}
		if _, err := a.ParseKey(t.Context(), "flow", "00"); !errors.Is(err, node.ErrUnknownMap) {
			t.Error(err)
		}
	})
}

// TestEntryAges checks that time fields come as ages, except those that are zero or mean forever.
func TestEntryAges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		c, kernel, m := r.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: 24})
		u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
		m.SetLayouts(u32, layout.Layout{Kind: layout.Struct, Bytes: 24, Fields: []layout.Field{
			{Name: "packets", Layout: u32}, {Name: "seen", Offset: 32, Layout: u32},
			{Name: "ends", Offset: 64, Layout: layout.Layout{Kind: layout.Array, Bytes: 16, Count: 4, Element: &u32}}}})
		c.Maps[0].Fields = "value.seen: time s\nvalue.ends[0]: time s\nvalue.ends[1]: time s\nvalue.ends[2]: time s"
		booted := time.Now().Add(-time.Hour)
		c.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(booted)}, nil }
		a := r.Start(c, kernel, m)
		nodetest.Pass(5 * time.Second)
		key := []byte{1, 0, 0, 0}
		value, _ := binary.Append(nil, binary.NativeEndian, []uint32{3000, 3000, 0, 3660, 1<<32 - 1, 7})
		if err := m.Write(key, value, 0); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(booted.Add(time.Hour + 30*time.Second)))
		const want = "{packets: 3000, seen: 10m30s ago, ends: [0, in 30s, 4294967295, 7]}"
		if e := a.EntryAt(t, key); e.ValueAges != want || e.ValueText != "{packets: 3000, seen: 3000, ends: [0, 3660, 4294967295, 7]}" {
			t.Errorf("%+v", e)
		}
		var all []node.Entry
		if err := a.Entries(t.Context(), "flows", false, func(some []node.Entry) error { all = append(all, some...); return nil }); err != nil || len(all) != 1 || all[0].ValueAges != want {
			t.Errorf("%+v, %v", all, err)
		}
		if copies, err := a.Copies(t.Context(), "flows", key); err != nil || copies[0].Entry.ValueAges != want {
			t.Errorf("%+v, %v", copies, err)
		}
	})
}

// TestCopiesAges checks that times get an age, and that the value of a member with other fields is not shown.
func TestCopiesAges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		booted, u64 := time.Now().Add(-time.Hour), layout.Layout{Kind: layout.Int, Bytes: 8}
		var hosts []*nodetest.Member
		for i, fields := range []string{"value.seen: time", "value.seen: time", ""} {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{KeyBytes: 4, ValueBytes: 8})
			m.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "seen", Layout: u64}}})
			c.Maps[0].Fields = fields
			c.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(booted)}, nil }
			hosts = append(hosts, r.Start(c, kernel, m))
		}
		nodetest.Pass(5 * time.Second)
		key := []byte{1, 0, 0, 0}
		for _, h := range hosts {
			if err := h.Map.Write(key, binary.NativeEndian.AppendUint64(nil, uint64(time.Since(booted))), 0); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Pass(5 * time.Second)
		copies, err := hosts[0].Copies(t.Context(), "flows", key)
		if err != nil || len(copies) != len(hosts) {
			t.Fatal(copies, err)
		}
		for _, c := range copies {
			hasAges := c.Entry != nil && c.Entry.ValueAges != ""
			hasOtherFields := c.Node == "n2"
			if hasAges == hasOtherFields || (c.Mismatch == status.MismatchLayout) != hasOtherFields {
				t.Errorf("%s: %+v %s", c.Node, c.Entry, c.Error)
			}
		}
	})
}

// TestEntryShowsLocalFieldsAndExpiry checks that people get the kernel map's local fields, and the
// time of expiry.
func TestEntryShowsLocalFieldsAndExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		var hosts []*nodetest.Member
		for i, apply := range []node.Apply{"", node.ApplyTakeover} {
			c, kernel, m := r.Prepare(i, mapwatch.Shape{KeyBytes: 4, ValueBytes: 16})
			m.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, wideStruct("action", "hits"))
			c.Maps[0].Fields, c.Maps[0].Expire, c.Maps[0].Apply = "value.hits: local", 2*time.Minute, apply
			hosts = append(hosts, r.Start(c, kernel, m))
		}
		a, standby, key := hosts[0], hosts[1], binary.NativeEndian.AppendUint32(nil, 7)
		nodetest.Pass(30 * time.Second)
		wrote(t, "added=1")(a.Put(t.Context(), "flows", "7", "action=1"))
		expires := time.Now().Add(2 * time.Minute)
		value, _ := binary.Append(nil, binary.NativeEndian, []uint64{1, 500})
		if err := a.Map.Write(key, value, 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(10 * time.Second)
		for host, want := range map[*nodetest.Member]string{a: "{action: 1, hits: 500}", standby: "{action: 1, hits: -}"} {
			all := []node.Entry{host.EntryAt(t, key)}
			if err := host.Entries(t.Context(), "flows", false, func(some []node.Entry) error {
				all = append(all, some...)
				return nil
			}); err != nil || len(all) != 2 {
				t.Fatal(all, err)
			}
			for _, e := range all {
				if e.ValueShown != want || e.Expires.Sub(expires).Abs() > time.Second {
					t.Errorf("%s has %+v, want %s until %s", host.Name, e, want, expires)
				}
			}
		}
	})
}

// TestEntryExpiresWhenItSays checks that an unused entry stays until Entry.Expires, and is deleted soon after.
func TestEntryExpiresWhenItSays(t *testing.T) {
	for _, fields := range []string{"", "value[4:8]: local"} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, nodetest.LAN)
			expiring := func(c *node.Config) { c.Maps[0].Fields, c.Maps[0].Expire = fields, 2*time.Minute }
			a, b := r.AddWith(expiring), r.AddWith(expiring)
			nodetest.Pass(30 * time.Second)
			wrote(t, "added=1")(a.Put(t.Context(), "flows", hexNumber(1), hexNumber(1)))
			nodetest.Pass(time.Second)
			nodetest.Pass(time.Until(b.EntryAt(t, nodetest.Number(1)).Expires) - time.Second)
			before := a.Map.Len() + b.Map.Len()
			if nodetest.Pass(time.Minute); before != 2 || a.Map.Len()+b.Map.Len() != 0 {
				t.Errorf("fields %q: %d elements before the expiry, and %d after it", fields, before, a.Map.Len()+b.Map.Len())
			}
		})
	}
}
