//go:build guest

package node

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestKernelTimer checks that another member's element gets a timer in this kernel once a program
// uses it, and then expires on both hosts. An unused element stays.
func TestKernelTimer(t *testing.T) {
	if !need.HaveTimers(t) {
		return
	}
	pin := filepath.Join("/sys/fs/bpf", fmt.Sprintf("mapgossip_timer_%d", os.Getpid()))
	u64 := &btf.Int{Name: "unsigned long long", Size: 8}
	m, err := ebpf.NewMap(&ebpf.MapSpec{
		Name: "timed", Type: ebpf.Hash, KeySize: 4, ValueSize: 24, MaxEntries: 16,
		Key: &btf.Int{Name: "unsigned int", Size: 4},
		Value: &btf.Struct{Name: "flow", Size: 24, Members: []btf.Member{
			{Name: "timer", Type: &btf.Struct{Name: "bpf_timer", Size: 16, Members: []btf.Member{{Name: "a", Type: u64}, {Name: "b", Type: u64, Offset: 64}}}},
			{Name: "packets", Type: u64, Offset: 128},
		}},
	})
	must(t, err)
	defer m.Close()
	must(t, m.Pin(pin))
	defer os.Remove(pin)
	packet, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, License: "GPL", Instructions: asm.Instructions{
		asm.StoreImm(asm.RFP, -4, 1, asm.Word),
		asm.LoadMapPtr(asm.R1, m.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, -4),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "out"),
		asm.Mov.Imm(asm.R1, 1),
		asm.AddAtomic.Mem(asm.R0, asm.R1, asm.DWord, 16),
		asm.Mov.Imm(asm.R0, 0).WithSymbol("out"),
		asm.Return(),
	}})
	must(t, err)
	defer packet.Close()

	host, err := mapwatch.OpenHost()
	must(t, err)
	t.Cleanup(func() { must(t, host.Close()) })
	memory := fake.NewKernel(nil)
	t.Cleanup(func() { must(t, memory.Close()) })
	far := memory.AddMap(mapwatch.Shape{Target: memoryPin, KeyBytes: 4, ValueBytes: 24, MaxEntries: 16})
	p := &kernelPair{t: t}
	start := func(node, target string, kernel mapwatch.Kernel, join ...string) *Node {
		c := DefaultConfig()
		c.Node, c.Kernel, c.Join = node, kernel, join
		c.Maps = []MapConfig{{Name: "timed", Target: target, MapOptions: MapOptions{Fields: "value[16:24]: same", Deletes: DeletesNewest, Timer: time.Second}}}
		c.Bind = netip.MustParseAddrPort("127.0.0.1:0")
		c.SyncInterval = 500 * time.Millisecond
		c.Logger = slog.New(slog.DiscardHandler)
		return p.start(c)
	}
	here := start("here", pin, host)
	there := start("there", memoryPin, memory, here.Members()[0].Addr)

	const used, idle = 1, 2
	wait := func(what string, done func() bool) {
		t.Helper()
		for began := time.Now(); !done(); time.Sleep(10 * time.Millisecond) {
			if time.Since(began) > kernelPatience {
				t.Fatalf("%s: not within %v\nhere: %+v\nthere: %+v", what, kernelPatience, p.status(here), p.status(there))
			}
		}
	}
	has := func(key uint32) bool {
		err := m.Lookup(key, make([]byte, 24))
		if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			t.Fatal(err)
		}
		return err == nil
	}
	key := kernelMaps()[0].key
	for _, n := range []uint32{used, idle} {
		must(t, far.Write(key(n), append(make([]byte, 23), 1), 0))
	}
	wait("the elements arrive", func() bool { return has(used) && has(idle) })
	_, err = packet.Run(&ebpf.RunOptions{Data: make([]byte, 64)})
	must(t, err)
	wait("the used element goes", func() bool { _, there := far.Get(key(used)); return !has(used) && !there })
	if _, there := far.Get(key(idle)); !has(idle) || !there {
		t.Error("an element went that no program of this host had used")
	}
}
