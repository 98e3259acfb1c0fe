//go:build guest

package mapwatch_test

import (
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"

	"github.com/mapgossip/mapgossip/test/need"
)

func TestDeviceOfNetkit(t *testing.T) {
	for name, side := range map[string]ebpf.AttachType{"primary": ebpf.AttachNetkitPrimary, "peer": ebpf.AttachNetkitPeer} {
		t.Run(name, func(t *testing.T) {
			need.Kernel(t, 6, 7)
			enterNetwork(t)
			for _, device := range []string{"kit0", "kit1"} {
				kit := &netlink.Netkit{LinkAttrs: netlink.LinkAttrs{Name: device}, Mode: netlink.NETKIT_MODE_L3}
				kit.SetPeerAttrs(&netlink.LinkAttrs{Name: device + "peer"})
				succeed(t, netlink.LinkAdd(kit))
			}
			wantMapOfEach(t, func(t *testing.T, device string, m *ebpf.Map) {
				p := loadProgram(t, ebpf.ProgramSpec{Type: ebpf.SchedCLS, AttachType: side, Instructions: usesOf(m)})
				l, err := link.AttachNetkit(link.NetkitOptions{Interface: interfaceNamed(t, device).Attrs().Index, Program: p, Attach: side})
				succeed(t, err)
				t.Cleanup(func() { l.Close() })
			}, "kit0", "kit1")
		})
	}
}

// TestDeviceBehindDispatcher replaces a function of the attached program, as libxdp does.
func TestDeviceBehindDispatcher(t *testing.T) {
	function := func(name string, code asm.Instructions) asm.Instructions {
		returnsInt := &btf.FuncProto{Return: &btf.Int{Name: "int", Size: 4, Encoding: btf.Signed}}
		code[0] = btf.WithFuncMetadata(code[0].WithSymbol(name), &btf.Func{Name: name, Type: returnsInt, Linkage: btf.GlobalFunc})
		return code
	}
	attach := func(t *testing.T, device string, m *ebpf.Map) {
		root := function("dispatcher", asm.Instructions{asm.Call.Label("slot"), asm.Return()})
		dispatcher := attachXDP(t, device, append(root, function("slot", usesOf())...))
		component := loadProgram(t, ebpf.ProgramSpec{Type: ebpf.Extension, AttachTarget: dispatcher, AttachTo: "slot", Instructions: function("component", usesOf(m))})
		l, err := link.AttachFreplace(dispatcher, "slot", component)
		succeed(t, err)
		t.Cleanup(func() { l.Close() })
	}
	t.Run("xdp", func(t *testing.T) {
		need.Kernel(t, 5, 13)
		enterNetwork(t)
		wantMapOfEach(t, attach, "wan", "lan")
	})
}
