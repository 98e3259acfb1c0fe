//go:build linux

package mapwatch_test

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestList: of two instances of a program, the attached one has a dev: target, and the other only an ID.
func TestList(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	host := openHost(t)
	runtime.LockOSThread() // The thread ends with the test, and takes its namespace along.
	check(unix.Unshare(unix.CLONE_NEWNET))
	name := fmt.Sprint("list", os.Getpid())
	load := func() (*ebpf.Program, uint32) {
		m, err := ebpf.NewMap(&ebpf.MapSpec{Name: name, Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 1})
		check(err)
		defer m.Close()
		info, err := m.Info()
		check(err)
		id, _ := info.ID()
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: name, Type: ebpf.XDP,
			Instructions: asm.Instructions{asm.LoadMapPtr(asm.R1, m.FD()), asm.Mov.Imm(asm.R0, 2), asm.Return()}})
		check(err)
		t.Cleanup(func() { p.Close() })
		return p, uint32(id)
	}
	attached, id := load()
	_, spare := load()
	lo, err := netlink.LinkByName("lo")
	check(err)
	check(netlink.LinkSetXdpFd(lo, attached.FD()))

	all, err := host.List()
	check(err)
	at := slices.IndexFunc(all, func(m mapwatch.Listed) bool { return m.ID == id })
	if at < 0 || !slices.Equal(all[at].Interfaces, []string{"lo"}) || len(all[at].Programs) != 1 {
		t.Fatalf("map %d is not listed with its program and interface: %+v", id, all)
	}
	want := []string{"dev:lo/" + name, fmt.Sprint("id:", spare)}
	for program, want := range map[string][]string{name: want, fmt.Sprint(all[at].Programs[0].ID): want[:1]} {
		if got, err := host.MapsOf(program); !slices.Equal(got, want) {
			t.Errorf("program %s has %q, %v; want %q", program, got, err, want)
		}
	}
	if _, err := host.MapsOf("0"); !errors.Is(err, mapwatch.ErrNotFound) {
		t.Errorf("program 0: %v", err)
	}
}
