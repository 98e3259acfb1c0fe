package lifetime_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/internal/lifetime"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestKeepsInCircles checks that circular links are harmless: elements refer to each other and to
// themselves, on a host with many maps.
func TestKeepsInCircles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, h := r.PrepareNAT(time.Hour)
		c.Maps[0].Keeps, c.Maps[1].Keeps = "flows=value\nreverse=key", nodetest.NATReverses+"\nflows=key"
		for i := range 40 {
			pin := fmt.Sprint("/sys/fs/bpf/other", i)
			h.Kernel.AddMap(mapwatch.Shape{Target: pin})
			c.Maps = append(c.Maps, node.MapConfig{Name: fmt.Sprint("other", i), Target: pin})
		}
		h.Member = r.Start(c, h.Kernel, h.Map)
		nodetest.Pass(time.Second)
		h.Packet(t, 1)
		nodetest.Pass(time.Second)
		if maps, err := h.Maps(t.Context()); err != nil || maps[0].Entries != 1 || maps[0].Error != "" {
			t.Errorf("%+v, %v", maps[0], err)
		}
	})
}

// TestKeepsReload checks that a reload refuses what a start would refuse.
func TestKeepsReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, h := r.PrepareNAT(time.Hour)
		h.Member = r.Start(c, h.Kernel, h.Map)
		nodetest.Pass(time.Second)
		c.Maps = slices.Clone(c.Maps)
		c.Maps[1].Keeps = "reverse=value[8:12]"
		if err := h.Reload(t.Context(), c); !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "a key of reverse has 8") {
			t.Errorf("reload: %v", err)
		}
	})
}

// TestKeepsNothing checks that the status reports a link whose key parts are in the wrong order,
// long before anything expires.
func TestKeepsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for keeps, want := range map[string]string{nodetest.NATReverses: "", "reverse=value[8:12]+0xc0000201": "lead to none there"} {
			r := nodetest.New(t, 1, simnet.Link{})
			c, h := r.PrepareNAT(time.Hour)
			c.Maps[1].Keeps = keeps
			h.Member = r.Start(c, h.Kernel, h.Map)
			nodetest.Pass(time.Second)
			for id := range uint32(lifetime.MaxMisses) {
				h.Packet(t, id)
			}
			nodetest.Pass(time.Second)
			if maps, err := h.Maps(t.Context()); err != nil || want == "" && maps[1].Error != "" || !strings.Contains(maps[1].Error, want) {
				t.Errorf("keeps %s: %q, %v", keeps, maps[1].Error, err)
			}
		}
	})
}

// TestKeepsOfATwin checks that the status reports no error for a link that finds nothing in an IPv6
// map, if the same link works in the IPv4 map. A program may store both directions of IPv4
// connections, but only one direction of IPv6 connections.
func TestKeepsOfATwin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		c, h := r.PrepareNAT(time.Hour)
		tables := make(map[string]*fake.Map)
		c.Maps = nil
		for _, name := range []string{"flows_v4", "flows_v6", "logins"} {
			tables[name] = h.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/" + name})
			c.Maps = append(c.Maps, node.MapConfig{Name: name, Target: "/sys/fs/bpf/" + name, MapOptions: node.MapOptions{Keeps: name + "=value", IdleTimeout: time.Hour}})
		}
		h.Member = r.Start(c, h.Kernel, tables["flows_v4"])
		nodetest.Pass(time.Second)
		for id := range uint64(2 * lifetime.MaxMisses) {
			for name, m := range tables {
				other := id + 1000
				if name == "flows_v4" {
					other = id ^ 1
				}
				if err := m.Write(binary.BigEndian.AppendUint64(nil, id), binary.BigEndian.AppendUint64(nil, other), 0); err != nil {
					t.Fatal(err)
				}
			}
			nodetest.Pass(10 * time.Millisecond)
		}
		nodetest.Pass(time.Second)
		maps, err := h.Maps(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range maps {
			if (m.Error != "") != (m.Name == "logins") {
				t.Errorf("map %s has the error %q", m.Name, m.Error)
			}
		}
	})
}

// TestKeepsFaults checks that an invalid value of the option "keeps" is refused with an error that
// names the remedy.
func TestKeepsFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{})
		good, h := r.PrepareNAT(time.Hour)
		u16 := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2}
		typed := h.Kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/typed", KeyBytes: 8, ValueBytes: 4})
		typed.SetLayouts(layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "address", Layout: layout.Layout{Kind: layout.Int, Bytes: 4}}, {Name: "port", Offset: 32, Layout: u16}}}, layout.Layout{})
		good.Maps = append(good.Maps, node.MapConfig{Name: "typed", Target: "/sys/fs/bpf/typed"})
		defer h.Kernel.Close()
		defer good.Transport.Shutdown()
		for _, test := range []struct {
			keeps  string
			expire time.Duration // expire is MapOptions.Expire of the dependents' map.
			want   string
		}{
			{"reverse", 0, `want the name of a map`},
			{"reverse=port", 0, `want a member or bytes of key or value`},
			{"reverse=0x123+key", 0, `want two digits for each byte`},
			{"revers=key+key", 0, `there is no map revers`},
			{"/sys/fs/bpf/reverse=key+key", 0, `write the name of one that is there: reverse, `},
			{"reverse=key+value[8:20]", 0, `the value has 16 bytes`},
			{"reverse=key.port", 0, `the map has no types`},
			{"reverse=value[8:12]", 0, `these parts have 4 bytes, and a key of reverse has 8: name all of it`},
			{"typed=key+value[8:10]", 0, `a key of typed has 8: name what is its address (4), port (2), and write 0x00 for each byte of padding`},
			{nodetest.NATReverses, 20 * time.Second, `leave it out there`},
		} {
			c := good
			c.Maps = slices.Clone(good.Maps)
			c.Maps[1].Keeps, c.Maps[0].Expire = test.keeps, test.expire
			if n, err := node.New(c); err == nil {
				n.Close()
				t.Errorf("%s: no error", test.keeps)
			} else if !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("%s: %v, want %s", test.keeps, err, test.want)
			}
		}
	})
}
