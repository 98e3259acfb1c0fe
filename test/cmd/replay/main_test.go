package main

import (
	"net/netip"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/need"
)

func TestFrame(t *testing.T) {
	for _, f := range []flow{
		{unix.IPPROTO_TCP, netip.MustParseAddrPort("10.0.0.1:1234"), netip.MustParseAddrPort("198.51.100.2:443")},
		{unix.IPPROTO_UDP, netip.MustParseAddrPort("10.0.0.1:1234"), netip.MustParseAddrPort("198.51.100.2:53")},
		{unix.IPPROTO_TCP, netip.MustParseAddrPort("[2001:db8::1]:1234"), netip.MustParseAddrPort("[64:ff9b::1]:443")},
	} {
		b := frame(f, syn, "odd")
		if got, ok := parse(b); !ok || got != f {
			t.Errorf("a frame of %v is one of %v, %v", f, got, ok)
		}
		if f.From.Addr().Is4() && checksum(b[ethernetBytes:ethernetBytes+20]) != 0 {
			t.Errorf("%v: wrong checksum of the IP header", f)
		}
	}
	if f, ok := parse(make([]byte, 14)); ok {
		t.Errorf("an empty frame is one of %v", f)
	}
}

// TestRedirecting: a packet that a program sends to another interface than the host's counts as
// dropped.
func TestRedirecting(t *testing.T) {
	need.BPF(t)
	const aborted, redirected = 0, 4
	code := asm.Instructions{asm.Mov.Imm(asm.R1, 7), asm.Mov.Imm(asm.R2, 0), asm.FnRedirect.Call(), asm.Return()}
	for device, want := range map[uint32]uint32{7: redirected, 8: aborted} {
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.XDP, Instructions: redirecting(code, device), License: "GPL"})
		if err != nil {
			t.Fatalf("%+v", err)
		}
		defer p.Close()
		if got, err := p.Run(&ebpf.RunOptions{Data: make([]byte, 64)}); err != nil || got != want {
			t.Errorf("on a host with interface %d: verdict %d, %v; want %d", device, got, err, want)
		}
	}
}

// TestLater runs a program with jumps over the clock and back to it. It returns how often it has
// read a time after so many hours, of two times.
func TestLater(t *testing.T) {
	need.BPF(t)
	const hours = 1000
	code := asm.Instructions{
		asm.Mov.Imm(asm.R6, 0),
		asm.Mov.Imm(asm.R7, 0),
		asm.LoadImm(asm.R8, int64(hours*time.Hour), asm.DWord),
		asm.FnKtimeGetNs.Call(), // 4: the loop begins here
		{OpCode: asm.JLT.Op(asm.RegSource), Dst: asm.R0, Src: asm.R8, Offset: 1},
		asm.Add.Imm(asm.R6, 1),
		asm.Add.Imm(asm.R7, 1),
		{OpCode: asm.JLT.Op(asm.ImmSource), Dst: asm.R7, Constant: 2, Offset: -5},
		asm.Mov.Reg(asm.R0, asm.R6),
		asm.Return(),
	}
	for ahead, want := range map[time.Duration]uint32{0: 0, hours * time.Hour: 2} {
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.XDP, Instructions: later(code, ahead), License: "GPL"})
		if err != nil {
			t.Fatalf("%+v", err)
		}
		defer p.Close()
		if got, err := p.Run(&ebpf.RunOptions{Data: make([]byte, 64)}); err != nil || got != want {
			t.Errorf("%v later: %d times, %v; want %d", ahead, got, err, want)
		}
	}
}
