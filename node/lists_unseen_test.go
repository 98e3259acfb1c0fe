package node_test

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func TestSeenWriteBeatsUnseenOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		kill, forgets bool
	}{"stop": {}, "kill": {kill: true}, "stop, and the tombstones go": {forgets: true}} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				hosts := startConverting(t, 1, 2, mode, func(config *node.Config) {
					if c.forgets {
						nodetest.Forgets(config)
					}
				})
				a, b := hosts[0], hosts[1]
				for key := range 6 {
					a.setTenant(key, 1)
				}
				nodetest.Pass(2 * noticed)
				b.Down(c.kill)
				for _, key := range []int{1, 3, 6, 7} {
					b.setTenant(key, 2)
				}
				b.remove(2)
				b.remove(4)
				nodetest.Pass(noticed)
				for _, key := range []int{1, 2, 6} {
					a.setTenant(key, 3)
				}
				want := tenants{0: 1, 1: 3, 2: 3, 3: 2, 5: 1, 6: 3, 7: 2}
				if !c.forgets {
					b.setTenant(5, 2)
					a.remove(5)
					delete(want, 5)
				}
				nodetest.Pass(longAfter)
				b.Up()
				nodetest.Pass(time.Minute)
				wantColumn(t, "tenant", want, a, b)
			})
		})
	}
}

// uptime returns this host's clock.
func (h *convertingHost) uptime() uint64 { return uint64(h.Kernel.Now()) }

// stamp stores a time in the member hits through a pointer, if the map has the key.
func (h *convertingHost) stamp(key int, at uint64) {
	h.t.Helper()
	value, has := h.Map.Get(countedKey(key))
	if !has {
		return
	}
	binary.NativeEndian.PutUint64(value[8:], at)
	if err := h.Map.Poke(countedKey(key), value); err != nil {
		h.t.Fatal(err)
	}
}

// useAll stamps the keys below 10 five times a second.
func (h *convertingHost) useAll(d time.Duration) {
	for range d / (200 * time.Millisecond) {
		for key := range 10 {
			h.stamp(key, h.uptime())
		}
		nodetest.Pass(200 * time.Millisecond)
	}
}

func hasFields(fields string) func(*node.Config) {
	return func(c *node.Config) { c.Maps[0].Fields = fields }
}

func TestUseUndoesNoRevocation(t *testing.T) {
	t.Parallel()
	for name, options := range map[string]node.MapOptions{
		"time":           {Fields: "value.hits: time"},
		"time, refresh":  {Fields: "value.hits: time", Refresh: 2 * time.Second},
		"local, refresh": {Fields: "value.hits: local", Refresh: 2 * time.Second},
	} {
		for _, story := range []string{"connected", "found", "apart", "down"} {
			t.Run(name+"/"+story, func(t *testing.T) {
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					r := nodetest.New(t, 1, nodetest.LAN)
					declares := func(c *node.Config) { c.Maps[0].MapOptions = options }
					a, b := prepareConverting(r, 0, oldStruct, mode, declares), prepareConverting(r, 1, oldStruct, mode, declares)
					for _, h := range []*convertingHost{a, b} {
						h.Up()
					}
					if story == "found" {
						a.Down(false)
						a.Disk = fakefs.New()
					}
					for key := range 10 {
						a.setTenant(key, 1)
					}
					if story == "found" {
						a.Up()
					}
					awaitGreen(t, []*convertingHost{a, b})
					b.useAll(10 * time.Second)
					switch story {
					case "apart":
						r.Net.Partition(r.Addrs(0), r.Addrs(1))
					case "down":
						b.Down(true)
					}
					for key := range 8 {
						a.remove(key)
						b.useAll(800 * time.Millisecond)
					}
					a.write(8, map[string]uint64{"tenant": 2, "hits": a.uptime()})
					b.useAll(10 * time.Second)
					r.Net.Heal()
					if story == "down" {
						b.Up()
					}
					b.useAll(time.Minute)
					wantColumn(t, "tenant", tenants{8: 2, 9: 1}, a, b)
					if idle := time.Duration(a.uptime() - a.column("hits")[9]); name != "local, refresh" && idle > 10*time.Second {
						t.Errorf("on the other host, the last use was %v ago", idle)
					}
				})
			})
		}
	}
}

func TestWhatStillUndoesADelete(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fields  string
		inserts bool
		write   func(*convertingHost)
	}{
		"deadline":          {"value.hits: time deadline", false, func(h *convertingHost) { h.stamp(1, h.uptime()+uint64(time.Hour)) }},
		"a program inserts": {"value.hits: time", true, func(h *convertingHost) { h.stamp(1, h.uptime()) }},
		"put": {"value.hits: time", false, func(h *convertingHost) {
			wrote(h.t, "")(h.Put(h.t.Context(), "flows", "1", "tenant=1 hits=now"))
		}},
		"insert": {"value.hits: time", false, func(h *convertingHost) {
			h.remove(1)
			nodetest.Pass(noticed)
			h.write(1, map[string]uint64{"tenant": 1, "hits": h.uptime()})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				hosts := startConverting(t, 1, 2, mode, hasFields(c.fields))
				a, b := hosts[0], hosts[1]
				if c.inserts {
					b.Map.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Inserts})
				}
				a.write(1, map[string]uint64{"tenant": 1, "hits": a.uptime() + uint64(time.Minute)})
				nodetest.Pass(2 * untilHeld)
				a.Rig.Net.Partition(a.Rig.Addrs(0), a.Rig.Addrs(1))
				a.remove(1)
				nodetest.Pass(noticed)
				c.write(b)
				nodetest.Pass(noticed)
				a.Rig.Net.Heal()
				nodetest.Pass(time.Minute)
				wantColumn(t, "tenant", tenants{1: 1}, a, b)
			})
		})
	}
}
