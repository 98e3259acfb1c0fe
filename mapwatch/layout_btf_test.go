//go:build linux

package mapwatch

import (
	"bytes"
	"strings"
	"testing"

	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// convertAlone returns the layout of a type that is in no object.
func convertAlone(t btf.Type) layout.Layout {
	b := layoutBuilder{left: mostLayouts}
	return b.convert(t)
}

func TestLayoutsOfTypes(t *testing.T) {
	u8 := &btf.Int{Name: "unsigned char", Size: 1}
	u32 := &btf.Int{Name: "unsigned int", Size: 4}
	char := &btf.Int{Name: "char", Size: 1, Encoding: btf.Signed}
	be32 := &btf.Typedef{Name: "__be32", Type: &btf.Typedef{Name: "__u32", Type: u32}}
	inAddr := &btf.Struct{Name: "in_addr", Size: 4, Members: []btf.Member{{Name: "s_addr", Type: be32}}}
	lock := &btf.Struct{Name: "bpf_spin_lock", Size: 4, Members: []btf.Member{{Name: "val", Type: u32}}}
	kptr := &btf.Pointer{Target: &btf.TypeTag{Value: "kptr_untrusted", Type: &btf.Struct{Name: "task_struct", Size: 8}}}
	proto := &btf.Enum{Name: "proto", Size: 4, Signed: true, Values: []btf.EnumValue{{Name: "NONE", Value: ^uint64(0)}, {Name: "TCP", Value: 6}}}
	outer := &btf.Struct{Name: "outer", Size: 48, Members: []btf.Member{
		{Name: "lock", Type: lock},
		{Name: "peer", Type: &btf.Const{Type: &btf.Typedef{Name: "addr_t", Type: inAddr}}, Offset: 32},
		{Name: "port", Type: be32, Offset: 64},
		{Name: "low", Type: u32, Offset: 96, BitfieldSize: 3},
		{Name: "on", Type: &btf.Int{Name: "_Bool", Size: 1, Encoding: btf.Bool}, Offset: 128},
		{Name: "name", Type: &btf.Array{Type: char, Index: u32, Nelems: 7}, Offset: 136},
		{Name: "task", Type: kptr, Offset: 192},
		{Name: "next", Type: &btf.Pointer{Target: &btf.Void{}}, Offset: 256},
		{Name: "proto", Type: proto, Offset: 320},
		{Type: &btf.Union{Size: 4, Members: []btf.Member{{Name: "a", Type: u32}, {Name: "b", Type: &btf.Array{Type: u8, Index: u32, Nelems: 4}}}}, Offset: 352},
		{Name: "rest", Type: &btf.Array{Type: u8, Index: u32}, Offset: 384},
	}}
	b := make([]byte, 48)
	copy(b[4:], []byte{10, 0, 0, 1, 0, 0, 1, 0xbb})
	b[16] = 1
	copy(b[17:], "eth0")
	for i := range 4 {
		b[40+i] = 0xff
	}
	const want = `{lock: -, peer: 10.0.0.1, port: 443, low: 0, on: true, name: "eth0", task: -, next: 0000000000000000, proto: NONE, a: 0, b: 00000000}`
	if got := convertAlone(outer).Format(b); got != want {
		t.Errorf("shown as\n%s, want\n%s", got, want)
	}
	for _, test := range []struct {
		t    btf.Type
		want string
	}{
		{outer, "struct outer"}, {be32, "__be32"}, {kptr, "struct task_struct *"}, {u32, "unsigned int"},
		{&btf.Typedef{Name: "addr_t", Type: inAddr}, "struct in_addr"}, {&btf.Array{Type: be32, Index: u32, Nelems: 2}, "__be32[2]"},
	} {
		if got := convertAlone(test.t).Type; got != test.want {
			t.Errorf("type is called %q, want %q", got, test.want)
		}
	}
}

// TestLayoutsAreBounded: a small BTF cannot expand to a huge layout.
func TestLayoutsAreBounded(t *testing.T) {
	u32 := &btf.Int{Name: "unsigned int", Size: 4}
	var nested btf.Type = &btf.Union{Size: 4, Members: []btf.Member{{Name: "x", Type: u32}, {Name: "y", Type: u32}}}
	for range 30 {
		nested = &btf.Union{Size: 4, Members: []btf.Member{{Name: "x", Type: nested}, {Name: "y", Type: nested}}}
	}
	l := convertAlone(nested)
	if n := countLayouts(l); n > 2*mostLayouts {
		t.Errorf("%d layouts", n)
	}
	if shown := l.Format(make([]byte, 4)); len(shown) > 1<<20 {
		t.Errorf("shown in %d bytes", len(shown))
	}
}

func countLayouts(l layout.Layout) int {
	n := 1
	for _, f := range l.Fields {
		n += countLayouts(f.Layout)
	}
	if l.Element != nil {
		n += countLayouts(*l.Element)
	}
	return n
}

// TestFileLayouts reads the types of a map from the object file that declares it.
func TestFileLayouts(t *testing.T) {
	key, value, err := FileLayouts("internal/capture/capture_bpfel.o", "counters")
	if err != nil || key.Bytes != 4 || value.Type != "struct counts" {
		t.Errorf("key %+v, value %+v, %v", key, value, err)
	}
	if _, err := value.Find("captured"); err != nil {
		t.Error(err)
	}
	if _, _, err := FileLayouts("internal/capture/capture_bpfel.o", "flows"); err == nil || !strings.Contains(err.Error(), "but .bss, .rodata, busy, counters") {
		t.Errorf("a map that the file does not have: %v", err)
	}
	if _, _, err := FileLayouts("layout_btf_test.go", "flows"); err == nil {
		t.Error("Go source was read as an object file")
	}
}

// TestLayoutOfGlobals checks that the variables of a data section are the members of its value.
func TestLayoutOfGlobals(t *testing.T) {
	u8 := &btf.Int{Name: "unsigned char", Size: 1}
	pair := &btf.Struct{Name: "pair", Size: 2, Members: []btf.Member{{Name: "a", Type: u8}, {Name: "b", Type: u8, Offset: 8}}}
	section := &btf.Datasec{Name: ".bss"}
	for _, v := range []*btf.Var{
		{Name: "packets", Type: &btf.Volatile{Type: u8}},
		{Name: "pairs", Type: &btf.Array{Type: pair, Index: u8, Nelems: 2}},
		{Name: "run.last", Type: pair},
		{Name: "run.last.1", Type: u8},
		{Name: "twice", Type: u8},
		{Name: "twice", Type: u8},
	} {
		size, _ := btf.Sizeof(v.Type)
		section.Vars = append(section.Vars, btf.VarSecinfo{Type: v, Offset: section.Size, Size: uint32(size)})
		section.Size += uint32(size)
	}
	l := convertAlone(section)
	for path, want := range map[string]int{"packets": 0, "pairs[1].b": 4, "run.last": 5, "run.last.b": 6, "run.last.1": 7} {
		if p, err := l.Find(path); err != nil || p.Offset != 8*want {
			t.Errorf("%s is at bit %d, want byte %d: %v", path, p.Offset, want, err)
		}
	}
	if _, err := l.Find("twice"); err == nil {
		t.Error("a name that two variables have selects one of them")
	}

	value := []byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10}
	const text = "{packets: 1, pairs: [{a: 2, b: 3}, {a: 4, b: 5}], run.last: {a: 6, b: 7}, run.last.1: 8, (padding): 0000000000000000090a}"
	if got := l.Format(value); got != text {
		t.Errorf("shown as\n%s, want\n%s", got, text)
	}
	const released = "{(padding): 0102030405060708090a}" // Release 0.7.0 printed and took this form.
	for input, want := range map[string][]byte{text: value, released: value, "run.last.b=7": {6: 7, 9: 0}} {
		if got, err := l.Parse(input); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is read as %x: %v", input, got, err)
		}
	}
	if got, _, err := layout.ParseJSON(&l, []byte(`{"(padding)": "0102030405060708090a"}`)); err != nil || !bytes.Equal(got, value) {
		t.Errorf("the JSON of release 0.7.0 is read as %x: %v", got, err)
	}
}

// TestFileLayoutsOfGlobals finds a data section by the names that loaders give to its map.
func TestFileLayoutsOfGlobals(t *testing.T) {
	for _, name := range []string{".bss", "capture.bss"} {
		key, value, err := FileLayouts("internal/capture/capture_bpfel.o", name)
		if err != nil || key.Known() || value.Type != ".bss" || len(value.Fields) == 0 {
			t.Errorf("%s: key %+v, value %q with %d members, %v", name, key, value.Type, len(value.Fields), err)
		}
	}
}
