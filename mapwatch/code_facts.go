//go:build linux

package mapwatch

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// codeFacts is what must be known of a kernel to read programs.
type codeFacts struct {
	pointers   map[code.Pointer]string
	interfaces map[code.Pointer]bool
	// distanceInOffset is true if the call of a program's own function has its distance in the offset.
	// Since commit 58a8f3e2501d (Linux 7.1, and stable kernels), it is in the operand.
	distanceInOffset bool
}

// findInterfaces finds out how programs get the index of an interface, and a packet's metadata and end.
// Without the kernel's types, it finds nothing.
func (f *codeFacts) findInterfaces() {
	f.pointers = make(map[code.Pointer]string)
	f.interfaces = make(map[code.Pointer]bool)
	kernel, err := sys.BTFCache().Kernel()
	if err != nil {
		return
	}
	find := func(name, member string) (at int, found bool) {
		var in *btf.Struct
		if kernel.TypeByName(name, &in) != nil {
			return 0, false
		}
		bits, found := sys.OffsetOf(in, member)
		return bits / 8, found
	}
	for _, p := range []struct{ in, member, to string }{
		{"xdp_buff", "rxq", "xdp_rxq_info"}, {"xdp_rxq_info", "dev", "net_device"}, {"sk_buff", "dev", "net_device"},
		{"xdp_buff", "txq", "xdp_txq_info"}, {"xdp_txq_info", "dev", "net_device"},
		{"net_device", "ifindex", ""}, {"sk_buff", "skb_iif", ""}, {"xdp_buff", "data_meta", code.Metadata},
		{"xdp_buff", "data_end", code.PacketEnd},
		{"bpf_sk_lookup_kern", "ingress_ifindex", ""}, {"bpf_flow_dissector", "skb", "sk_buff"},
		{"bpf_nf_ctx", "skb", "sk_buff"}, {"bpf_nf_ctx", "state", "nf_hook_state"},
		{"nf_hook_state", "in", "net_device"}, {"nf_hook_state", "out", "net_device"},
	} {
		switch at, found := find(p.in, p.member); {
		case !found:
		case p.to == "":
			f.interfaces[code.Pointer{In: p.in, At: at}] = true
		default:
			f.pointers[code.Pointer{In: p.in, At: at}] = p.to
		}
	}
	if at, found := find("sock_common", "skc_bound_dev_if"); found { // A struct sock begins with that struct.
		f.interfaces[code.Pointer{In: "sock", At: at}] = true
	}
	buffer, _ := find("sk_buff", "cb")
	for member, to := range map[string]string{"data_meta": code.Metadata, "data_end": code.PacketEnd} {
		if at, found := find("bpf_skb_data_end", member); found { // that struct is in the control buffer
			f.pointers[code.Pointer{In: "sk_buff", At: buffer + at}] = to
		}
	}
}

// contextOf returns the struct that a kind of program gets, if that can lead to an interface.
func contextOf(kind ebpf.ProgramType) string {
	switch kind {
	case ebpf.XDP:
		return "xdp_buff"
	case ebpf.SchedCLS, ebpf.SchedACT, ebpf.CGroupSKB, ebpf.SocketFilter, ebpf.SkSKB, ebpf.LWTIn, ebpf.LWTOut, ebpf.LWTXmit, ebpf.LWTSeg6Local:
		return "sk_buff"
	case ebpf.SkLookup:
		return "bpf_sk_lookup_kern"
	case ebpf.FlowDissector:
		return "bpf_flow_dissector"
	case ebpf.Netfilter:
		return "bpf_nf_ctx"
	case ebpf.CGroupSock:
		return "sock"
	}
	return ""
}

// program returns what package code wants to know of a program.
func (f *codeFacts) program(kind ebpf.ProgramType, p programCopy) (code.Program, error) {
	if kind > ebpf.Netfilter {
		return code.Program{}, notUnderstood(fmt.Errorf("this release does not know programs of type %d", kind))
	}
	instructions := slices.Clone(p.instructions)
	for pc := range instructions {
		if ins := &instructions[pc]; f.distanceInOffset && callsOwnFunction(*ins) {
			if len(instructions) > 1<<16 { // The offset has only the lower half of the distance.
				return code.Program{}, notUnderstood(code.ErrTooLarge)
			}
			target := int(uint16(pc + 1 + int(ins.Off)))
			ins.Imm = int32(target - pc - 1)
		}
	}
	return code.Program{
		Instructions: instructions,
		Context:      contextOf(kind),
		Call:         func(imm int32) string { return p.functions[imm] },
		Pointers:     f.pointers, Interfaces: f.interfaces,
		Maps: p.maps,
	}, nil
}

var errMisread = sys.Refusal{Cause: "this release misreads a test program on this kernel",
	Remedy: "check the source of your programs, declare the fields of their maps yourself, and report the kernel's version"}

// prove finds out how this kernel shows calls, and returns an error unless the reader then finds the
// known facts of a small program. Kernels rewrite programs, and each release may do that differently.
func (f *codeFacts) prove(iterator *codeIterator) error {
	copied, want, err := copyProbe(iterator)
	if err != nil {
		return fmt.Errorf("load a test program: %w", err)
	}
	if code.IsBlinded(copied.instructions) {
		return errBlinded
	}
	for _, f.distanceInOffset = range []bool{false, true} {
		if f.finds(copied, want) {
			return nil
		}
	}
	return errMisread
}

// finds reports whether a socket filter is seen to have all of some uses.
func (f *codeFacts) finds(p programCopy, want []code.Use) bool {
	program, err := f.program(ebpf.SocketFilter, p)
	if err != nil {
		return false
	}
	does, err := analyze(context.Background(), program)
	if err != nil {
		return false
	}
	got := does.Uses()
	return !slices.ContainsFunc(want, func(u code.Use) bool { return !slices.Contains(got, u) })
}

// copyProbe returns a program that never runs, as the kernel shows it, and some of its uses.
func copyProbe(iterator *codeIterator) (p programCopy, uses []code.Use, err error) {
	const ifindexInContext = 40 // struct __sk_buff
	const valueBytes = 24
	main := asm.Instructions{asm.LoadMem(asm.R6, asm.R1, ifindexInContext, asm.Word), asm.StoreImm(asm.RFP, -4, 0, asm.Word)}
	for _, kind := range []ebpf.MapType{ebpf.Hash, ebpf.Array, ebpf.PerCPUHash, ebpf.PerCPUArray} { // Kernels inline each look-up in its own way.
		m, err := ebpf.NewMap(&ebpf.MapSpec{Name: "code_probe", Type: kind, KeySize: 4, ValueSize: valueBytes, MaxEntries: 2})
		if err != nil {
			return p, nil, err
		}
		defer m.Close()
		info, err := m.Info()
		if err != nil {
			return p, nil, err
		}
		id, _ := info.ID() // Every kernel with iterators has IDs.
		main = append(main,
			asm.LoadMapPtr(asm.R1, m.FD()),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, -4),
			asm.FnMapLookupElem.Call(),
			asm.JEq.Imm(asm.R0, 0, "end"),
			asm.StoreMem(asm.R0, 16, asm.R6, asm.Word),
			asm.Mov.Reg(asm.R1, asm.R0),
			asm.Call.Label("touch"))
		uses = append(uses,
			code.Use{Member: code.Member{Map: uint32(id), Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: uint64(time.Second)}, InPlace: true},
			code.Use{Member: code.Member{Map: uint32(id), At: 8, Bytes: 8}, Does: code.Adds, InPlace: true},
			code.Use{Member: code.Member{Map: uint32(id), At: 16, Bytes: 4}, Does: code.StoresInterface, InPlace: true})
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "code_probe", Type: ebpf.SocketFilter, License: "Dual BSD/GPL", Instructions: append(main,
		asm.Mov.Imm(asm.R0, 0).WithSymbol("end"),
		asm.Return(),
		asm.Mov.Reg(asm.R6, asm.R1).WithSymbol("touch"),
		asm.FnKtimeGetNs.Call(),
		asm.Div.Imm(asm.R0, int32(time.Second)),
		asm.StoreMem(asm.R6, 0, asm.R0, asm.DWord),
		asm.Mov.Imm(asm.R0, 1),
		asm.AddAtomic.Mem(asm.R6, asm.R0, asm.DWord, 8),
		asm.Return())})
	if err != nil {
		return p, nil, err
	}
	defer program.Close()
	info, err := program.Info()
	if err != nil {
		return p, nil, err
	}
	id, _ := info.ID()
	p, err = iterator.copyProgram(uint32(id))
	return p, uses, err
}
