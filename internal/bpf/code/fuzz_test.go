package code

import (
	"encoding/binary"
	"testing"

	"github.com/cilium/ebpf"
)

// FuzzRead reads programs that no kernel would load. None may stop the agent.
func FuzzRead(f *testing.F) {
	spec, err := ebpf.LoadCollectionSpec("../../../test/cmd/gateway/gateway_bpfel.o")
	if err != nil {
		f.Fatal(err)
	}
	var b []byte
	for _, i := range encode(f, spec.Programs["gateway"].Instructions) {
		b = append(b, i.Op, i.Dst|i.Src<<4)
		b = binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint16(b, uint16(i.Off)), uint32(i.Imm))
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		var r Reader
		r.Read(t.Context(), Program{Instructions: Decode(b[:min(len(b), 2000)]), Call: call, Context: "xdp_md", Interfaces: map[Pointer]bool{{"xdp_md", 12}: true},
			Maps: map[uint32]Map{0: {ID: 7, KeyBytes: 8, ValueBytes: 32}, 1: {ID: 8, Outer: true}, 2: {ID: 9, KeyBytes: 4, ValueBytes: 8, PerCPU: true}}})
		r.Uses()
	})
}
