//go:build linux

package mapwatch_test

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// enterNetwork moves the test's goroutine into a new network namespace, with the interfaces wan and lan.
func enterNetwork(t *testing.T) {
	t.Helper()
	need.Root(t)
	runtime.LockOSThread()
	before, err := os.Open("/proc/thread-self/ns/net")
	succeed(t, err)
	t.Cleanup(func() {
		defer before.Close()
		succeed(t, unix.Setns(int(before.Fd()), unix.CLONE_NEWNET))
		runtime.UnlockOSThread()
	})
	succeed(t, unix.Unshare(unix.CLONE_NEWNET))
	succeed(t, netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "wan"}, PeerName: "lan"}))
}

func interfaceNamed(t *testing.T, name string) netlink.Link {
	t.Helper()
	iface, err := netlink.LinkByName(name)
	succeed(t, err)
	return iface
}

// usesOf returns the code of a program that refers to maps.
func usesOf(maps ...*ebpf.Map) (code asm.Instructions) {
	for _, m := range maps {
		code = append(code, asm.LoadMapPtr(asm.R1, m.FD()))
	}
	return append(code, asm.Mov.Imm(asm.R0, 1), asm.Return())
}

func loadProgram(t *testing.T, spec ebpf.ProgramSpec) *ebpf.Program {
	t.Helper()
	spec.License = "GPL"
	p, err := ebpf.NewProgram(&spec)
	succeed(t, err)
	t.Cleanup(func() { p.Close() })
	return p
}

func createMap(t *testing.T, name string, kind ebpf.MapType) (*ebpf.Map, uint32) {
	t.Helper()
	m, err := ebpf.NewMap(&ebpf.MapSpec{Name: name, Type: kind, KeySize: 4, ValueSize: 4, MaxEntries: 4})
	succeed(t, err)
	t.Cleanup(func() { m.Close() })
	info, err := m.Info()
	succeed(t, err)
	id, _ := info.ID()
	return m, uint32(id)
}

// attachXDP replaces the XDP program of an interface by one with this code.
func attachXDP(t *testing.T, device string, code asm.Instructions) *ebpf.Program {
	t.Helper()
	p := loadProgram(t, ebpf.ProgramSpec{Type: ebpf.XDP, Instructions: code})
	succeed(t, netlink.LinkSetXdpFdWithFlags(interfaceNamed(t, device), p.FD(), unix.XDP_FLAGS_SKB_MODE))
	return p
}

// attachment attaches a program that uses m to an interface.
type attachment func(t *testing.T, device string, m *ebpf.Map)

func byFilter(side uint32) attachment {
	return func(t *testing.T, device string, m *ebpf.Map) {
		index := interfaceNamed(t, device).Attrs().Index
		clsact := netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}
		succeed(t, netlink.QdiscAdd(&netlink.GenericQdisc{QdiscAttrs: clsact, QdiscType: "clsact"}))
		p := loadProgram(t, ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: usesOf(m)})
		filter := netlink.FilterAttrs{LinkIndex: index, Parent: side, Handle: 1, Priority: 1, Protocol: unix.ETH_P_ALL}
		succeed(t, netlink.FilterAdd(&netlink.BpfFilter{FilterAttrs: filter, Fd: p.FD(), DirectAction: true}))
	}
}

func byTCX(side ebpf.AttachType) attachment {
	return func(t *testing.T, device string, m *ebpf.Map) {
		need.Kernel(t, 6, 6)
		p := loadProgram(t, ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: usesOf(m)})
		l, err := link.AttachTCX(link.TCXOptions{Interface: interfaceNamed(t, device).Attrs().Index, Program: p, Attach: side})
		succeed(t, err)
		t.Cleanup(func() { l.Close() })
	}
}

// byTailCall attaches a program with a prog_array, which holds the program of m and the caller itself.
func byTailCall(t *testing.T, device string, m *ebpf.Map) {
	next, _ := createMap(t, "next", ebpf.ProgramArray)
	succeed(t, next.Put(uint32(0), attachXDP(t, device, usesOf(next))))
	succeed(t, next.Put(uint32(2), loadProgram(t, ebpf.ProgramSpec{Type: ebpf.XDP, Instructions: usesOf(m)})))
}

// wantMapOfEach attaches a namesake to each interface, and checks that dev: tells them apart.
func wantMapOfEach(t *testing.T, attach attachment, devices ...string) {
	t.Helper()
	h := openHost(t)
	ids := make(map[string]uint32)
	for _, device := range devices {
		target := "dev:" + device + "/rules"
		if d, err := h.Describe(target); !errors.Is(err, mapwatch.ErrNotFound) {
			t.Errorf("%s without a program: %+v, %v", target, d, err)
		}
		m, id := createMap(t, "rules", ebpf.Hash)
		ids[target] = id
		attach(t, device, m)
	}
	for target, id := range ids {
		if d, err := h.Describe(target); err != nil || d.ID != id {
			t.Errorf("%s: map %d, %v; want map %d", target, d.ID, err, id)
		}
	}
}

func TestDeviceFindsItsMap(t *testing.T) {
	for name, attach := range map[string]attachment{
		"xdp":         func(t *testing.T, device string, m *ebpf.Map) { attachXDP(t, device, usesOf(m)) },
		"tc ingress":  byFilter(netlink.HANDLE_MIN_INGRESS),
		"tc egress":   byFilter(netlink.HANDLE_MIN_EGRESS),
		"tcx ingress": byTCX(ebpf.AttachTCXIngress),
		"tcx egress":  byTCX(ebpf.AttachTCXEgress),
		"tail call":   byTailCall,
	} {
		t.Run(name, func(t *testing.T) {
			enterNetwork(t)
			wantMapOfEach(t, attach, "wan", "lan")
		})
	}
}

func TestDeviceMayComeLater(t *testing.T) {
	enterNetwork(t)
	_, err := openHost(t).Open("dev:later/rules")
	if !errors.Is(err, mapwatch.ErrNotFound) || !strings.Contains(err.Error(), "no interface later") {
		t.Errorf("the error is %v", err)
	}
}

// TestDeviceWithOneMapTwice covers a map that the ingress and the egress share.
func TestDeviceWithOneMapTwice(t *testing.T) {
	enterNetwork(t)
	wantMapOfEach(t, func(t *testing.T, device string, m *ebpf.Map) {
		attachXDP(t, device, usesOf(m))
		byFilter(netlink.HANDLE_MIN_EGRESS)(t, device, m)
	}, "wan")
}

// TestDeviceNamesTheCauseOfNamesakes covers one program with two maps, and two programs with one each.
func TestDeviceNamesTheCauseOfNamesakes(t *testing.T) {
	enterNetwork(t)
	v4, _ := createMap(t, "blocked_addresses_v4", ebpf.Hash)
	v6, _ := createMap(t, "blocked_addresses_v6", ebpf.Hash)
	attachXDP(t, "wan", usesOf(v4, v6))
	attachXDP(t, "lan", usesOf(v4))
	byFilter(netlink.HANDLE_MIN_EGRESS)(t, "lan", v6)
	for device, want := range map[string]string{"wan": "differ in their first 15 bytes", "lan": "so that all loads share it"} {
		_, err := openHost(t).Describe("dev:" + device + "/blocked_addresses_v4")
		if !errors.Is(err, mapwatch.ErrAmbiguous) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", device, err)
		}
	}
}
