package node_test

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// These are two versions of a struct whose members have 8 bytes each.
const (
	oldStruct   = "tenant hits"
	grownStruct = "hits port tenant"
)

// convertingHost is a host whose loader can pin a map of another struct.
type convertingHost struct {
	*nodetest.Host
	t       *testing.T
	shape   mapwatch.Shape
	members []string               // members are those of the struct in the pinned map.
	fatal   atomic.Pointer[string] // The agent dies when it logs this message.
	holding atomic.Pointer[hold]
}

// Write takes the agent's log.
func (h *convertingHost) Write(line []byte) (int, error) {
	if message := h.fatal.Load(); message != nil && bytes.Contains(line, []byte(*message)) {
		h.Kernel.Kill()
		h.Disk.Kill()
		h.Rig.Net.Kill(h.Config.Bind.String())
		h.fatal.Store(nil)
	}
	if at := h.holding.Load(); at != nil && bytes.Contains(line, []byte(at.message)) {
		*h.Rewatching() = true // The event loop writes these messages.
		h.holding.Store(nil)
		close(at.reached)
	}
	return len(line), nil
}

// killAt runs cause, and kills the agent at the moment at which it logs the message.
func (h *convertingHost) killAt(message string, cause func()) {
	h.fatal.Store(&message)
	cause()
	nodetest.Until(h.t, "the log has "+message, func() bool { return h.fatal.Load() == nil })
	h.Down(true)
}

// prepareConverting returns a host whose agent does not run yet.
func prepareConverting(r *nodetest.Rig, i int, members string, changes ...func(*node.Config)) *convertingHost {
	h := &convertingHost{Host: r.PrepareHost(i), t: r.T}
	h.Config.Logger = slog.New(slog.NewTextHandler(h, nil))
	for _, change := range changes {
		change(&h.Config)
	}
	h.pin(members)
	return h
}

// startConverting returns hosts that are in sync.
func startConverting(t *testing.T, seed uint64, count int, changes ...func(*node.Config)) (hosts []*convertingHost) {
	r := nodetest.New(t, seed, nodetest.LAN)
	for i := range count {
		hosts = append(hosts, prepareConverting(r, i, oldStruct, changes...))
		hosts[i].Up()
	}
	awaitGreen(t, hosts)
	return hosts
}

func awaitGreen(t *testing.T, hosts []*convertingHost) {
	t.Helper()
	nodetest.Pass(5 * time.Second)
	for _, h := range hosts {
		nodetest.Until(t, h.Config.Node+" is in sync", nodetest.AllGreen(t, h.Host))
	}
}

func countsHits(c *node.Config) { c.Maps[0].Fields = "value.hits: count" }

// pin pins an empty map whose value has these members.
func (h *convertingHost) pin(members string) {
	h.members = strings.Fields(members)
	h.pinType(wideStruct(h.members...))
}

func (h *convertingHost) pinType(value layout.Layout) {
	shape := h.shape
	shape.KeyBytes, shape.ValueBytes = 4, value.Bytes
	h.ReplaceMap(shape)
	h.Map.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, value)
}

// upgrade pins a map, and gives the agent time to bind it.
func (h *convertingHost) upgrade(members string) {
	h.pin(members)
	nodetest.Pass(10 * time.Second)
}

// reboot gives a host whose agent is down a new kernel with an empty map.
func (h *convertingHost) reboot(members string) {
	h.Kernel.Close()
	h.Kernel = fake.NewKernel(nil)
	h.Config.Kernel = h.Kernel
	h.pin(members)
}

// write sets members of an element as a program does. The other members are zero.
func (h *convertingHost) write(key int, members map[string]uint64) {
	h.t.Helper()
	var value []byte
	for _, name := range h.members {
		value = binary.NativeEndian.AppendUint64(value, members[name])
	}
	if err := h.Map.Write(countedKey(key), value, 0); err != nil {
		h.t.Fatal(err)
	}
}

func (h *convertingHost) setTenant(key int, tenant uint64) {
	h.t.Helper()
	h.write(key, map[string]uint64{"tenant": tenant})
}

func (h *convertingHost) remove(key int) {
	h.t.Helper()
	if err := h.Map.Remove(countedKey(key), 0); err != nil {
		h.t.Fatal(err)
	}
}

func (h *convertingHost) add(key int, member string, n uint64) {
	h.t.Helper()
	if err := h.Map.Add(countedKey(key), 8*slices.Index(h.members, member), 8, n, 0); err != nil {
		h.t.Fatal(err)
	}
}

// column returns one member of each element in the kernel map, by key. It leaves zeros out.
func (h *convertingHost) column(member string) map[int]uint64 {
	all := make(map[int]uint64)
	for key, value := range h.Map.Content() {
		if n := binary.NativeEndian.Uint64([]byte(value[8*slices.Index(h.members, member):])); n != 0 {
			all[int(binary.NativeEndian.Uint32([]byte(key)))] = n
		}
	}
	return all
}

func wantColumn(t *testing.T, member string, want map[int]uint64, hosts ...*convertingHost) {
	t.Helper()
	for _, h := range hosts {
		if got := h.column(member); !maps.Equal(got, want) {
			t.Fatalf("%s has %s\n%v, want\n%v", h.Config.Node, member, got, want)
		}
	}
}

// TestConvertMapTypes converts each type of map on a host that is alone.
func TestConvertMapTypes(t *testing.T) {
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeArray, mapwatch.TypePerCPUHash, mapwatch.TypePerCPUArray} {
		t.Run(mapType, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := prepareConverting(nodetest.New(t, 1, nodetest.LAN), 0, oldStruct)
				h.Config.Maps[0].Fields = "value.hits: count up"
				h.shape = mapwatch.Shape{Type: mapType, MaxEntries: 64}
				h.pin(oldStruct)
				if h.Map.Shape().IsPerCPU() {
					h.Config.Maps[0].PerCPU = node.PerCPUSum
				}
				h.Up()
				nodetest.Pass(noticed)
				wrote(t, "")(h.Put(t.Context(), "flows", "1", "tenant=7"))
				h.add(1, "hits", 5)
				nodetest.Pass(noticed)
				h.pin(grownStruct)
				h.write(1, map[string]uint64{"port": 80})
				nodetest.Pass(3 * noticed)
				wantColumn(t, "tenant", map[int]uint64{1: 7}, h)
				wantColumn(t, "hits", map[int]uint64{1: 5}, h)
				wantColumn(t, "port", map[int]uint64{1: 80}, h)
			})
		})
	}
}

// TestConvertTakesNewMembersFromLoader checks that the loader's elements give only the new members,
// and that they lose to a tombstone and to a later write on the other side.
func TestConvertTakesNewMembersFromLoader(t *testing.T) {
	nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
		hosts := startConverting(t, 1, 2, mode)
		a, b := hosts[0], hosts[1]
		for key := range 4 {
			a.setTenant(key, 7)
		}
		nodetest.Pass(noticed)
		a.remove(3)
		nodetest.Pass(noticed)
		a.killAt("map was reopened", func() { // The entries are converted, and the new map is not read yet.
			a.pin(grownStruct)
			for _, key := range []int{1, 2, 3, 4} {
				a.write(key, map[string]uint64{"tenant": 99, "port": 80})
			}
		})
		a.Up()
		nodetest.Pass(noticed)
		b.setTenant(2, 8)
		nodetest.Pass(noticed)
		b.upgrade(grownStruct)
		awaitGreen(t, hosts)
		wantColumn(t, "tenant", map[int]uint64{0: 7, 1: 7, 2: 8, 4: 99}, a, b)
		wantColumn(t, "port", map[int]uint64{1: 80, 4: 80}, a, b)
	})
}

// TestConvertOtherFields changes the declared fields host by host, while the kernel maps stay.
func TestConvertOtherFields(t *testing.T) {
	need.Long(t)
	for name, declare := range map[string]func(h *convertingHost, meanwhile func()){
		"reload": func(h *convertingHost, meanwhile func()) {
			h.Reconfigure(h.t, countsHits)
			meanwhile()
		},
		"restart": func(h *convertingHost, meanwhile func()) {
			h.Down(false)
			meanwhile()
			countsHits(&h.Config)
			h.Up()
		},
	} {
		t.Run(name, func(t *testing.T) {
			nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
				hosts := startConverting(t, 1, 2, mode)
				a, b := hosts[0], hosts[1]
				for key := range 6 {
					a.setTenant(key, 7)
				}
				nodetest.Pass(noticed)
				declare(a, func() { a.remove(0); a.setTenant(1, 8) })
				nodetest.Pass(2 * noticed)
				b.remove(2)
				b.setTenant(3, 9)
				nodetest.Pass(3 * b.Config.TombstoneMinAge)
				declare(b, func() { b.remove(4) })
				nodetest.Pass(noticed)
				awaitGreen(t, hosts)
				wantColumn(t, "tenant", map[int]uint64{1: 8, 3: 9, 5: 7}, a, b)
			})
		})
	}
}

// TestConvertAdvancesWatermark checks that the old side knows that it has the last write of a host
// that has left it. Otherwise that write would outlive its delete once tombstones are too many to hold.
func TestConvertAdvancesWatermark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 2)
		nodetest.Pass(time.Minute)
		hosts[0].setTenant(1, 7)
		written := time.Now().UnixNano()
		hosts[0].upgrade(grownStruct)
		var has int64
		if err := hosts[1].Call(t.Context(), func() { has = hosts[1].Binding("flows").State.Store.Progress().Has("n0") }); err != nil || has < written {
			t.Errorf("the watermark is %v before the last write (%v)", time.Duration(written-has), err)
		}
	})
}

// TestConvertWarnsOfWrites checks that a write during a roll-out need not be made on both sides.
func TestConvertWarnsOfWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 2)
		hosts[0].upgrade(grownStruct)
		for _, h := range hosts {
			r, err := h.Put(t.Context(), "flows", "1", "tenant=7")
			if err != nil || !strings.Contains(r.Warnings, "only when a host changes sides") {
				t.Errorf("%s: got %+v, %v", h.Config.Node, r, err)
			}
		}
	})
}

// A host that only sends never has the others' entries, so their absence from a new map is no delete.
func TestSenderDeletesNothingWithNewMap(t *testing.T) {
	need.Long(t)
	for name, change := range map[string]func(h *convertingHost, members string){
		"while the agent runs": func(h *convertingHost, members string) { h.pin(members) },
		"before the agent": func(h *convertingHost, members string) {
			h.Down(false)
			h.reboot(members)
			h.Up()
		},
		"after the agent": func(h *convertingHost, members string) {
			h.Down(false)
			h.reboot(members)
			h.Kernel.Unpin(nodetest.Pin)
			h.Up()
			nodetest.Pass(noticed)
			h.pin(members)
		},
	} {
		for _, members := range []string{oldStruct, grownStruct} {
			t.Run(name+"/"+members, func(t *testing.T) {
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					hosts := startConverting(t, 1, 2, mode)
					other, sender := hosts[0], hosts[1]
					sender.Reconfigure(t, func(c *node.Config) { c.Maps[0].Direction = node.DirectionSend })
					other.setTenant(1, 7)
					sender.setTenant(2, 8)
					nodetest.Pass(2 * noticed)
					other.upgrade(members)
					change(sender, members)
					nodetest.Pass(6 * noticed)
					wantColumn(t, "tenant", map[int]uint64{1: 7, 2: 8}, other)
				})
			})
		}
	}
}
