//go:build linux

package mapwatch

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

// layouts reads the types of a map's key and value from its BTF. A type that is
// missing, or whose size differs from the map's, gives a zero Layout.
func (r *typeReader) layouts(m *ebpf.Map, info mapInfo) (key, value layout.Layout, err error) {
	types, err := r.read(m, info)
	if types == nil || err != nil {
		return key, value, err
	}
	return layoutOf(types, info.keyType, int(info.keyBytes)), layoutOf(types, info.valueType, int(info.valueBytes)), nil
}

// FileLayouts returns the types of a map's key and value from an object file that declares the
// map (ELF, compiled with -g). Unlike Map.Layouts, it needs no privilege. name is the map's
// name in the kernel: the first NameBytes of the one in the file, or a data section's name after
// any prefix. A type that the file does not have gives a zero Layout.
func FileLayouts(file, name string) (key, value layout.Layout, err error) {
	spec, err := ebpf.LoadCollectionSpec(file)
	if err != nil {
		return key, value, fmt.Errorf("read types from %s: %w", file, err)
	}
	var found *ebpf.MapSpec
	for full, m := range spec.Maps {
		if full[:min(len(full), NameBytes)] != name {
			continue
		}
		if found != nil {
			return key, value, fmt.Errorf("read types from %s: the names of two maps begin with %s", file, name)
		}
		found = m
	}
	if dot := strings.LastIndexByte(name, '.'); found == nil && dot > 0 {
		found = spec.Maps[name[dot:]] // libbpf puts the object's name before .bss, .data and .rodata.
	}
	if found == nil {
		return key, value, fmt.Errorf("read types from %s: it has no map %s, but %s", file, name, strings.Join(slices.Sorted(maps.Keys(spec.Maps)), ", "))
	}
	convert := func(t btf.Type) layout.Layout {
		_, isVoid := t.(*btf.Void) // A data section has no key type.
		if t == nil || isVoid {
			return layout.Layout{}
		}
		return (&layoutBuilder{left: mostLayouts}).convert(t)
	}
	return convert(found.Key), convert(found.Value), nil
}

// layoutOf converts one type. A map without types has type ID 0, void.
func layoutOf(types *btf.Spec, id uint32, bytes int) layout.Layout {
	t, err := types.TypeByID(btf.TypeID(id))
	if err != nil || id == 0 {
		return layout.Layout{}
	}
	b := layoutBuilder{left: mostLayouts}
	if l := b.convert(t); l.Bytes == bytes {
		return l
	}
	return layout.Layout{}
}

// After mostLayouts parts of one type, the rest becomes plain bytes: nested
// unions can describe the same bytes over and over.
const mostLayouts = 4096

type layoutBuilder struct{ left int }

// convert returns the layout of t, or a zero Layout if t has no size.
func (b *layoutBuilder) convert(t btf.Type) layout.Layout {
	size, err := btf.Sizeof(t)
	if err != nil || size < 0 {
		return layout.Layout{}
	}
	name, bigEndian, littleEndian := "", false, false
	for {
		t = unqualified(t)
		alias, is := t.(*btf.Typedef)
		if !is {
			break
		}
		if name == "" {
			name = alias.Name
		}
		bigEndian = bigEndian || isOrdered(alias.Name, "be")
		littleEndian = littleEndian || isOrdered(alias.Name, "le")
		t = alias.Type
	}
	l := layout.Layout{Kind: layout.Bytes, Type: name, Bytes: size}
	if l.Type == "" {
		l.Type = nameOfType(t)
	}
	if b.left--; b.left < 0 {
		return l
	}
	switch t := t.(type) {
	case *btf.Int:
		l.Kind, l.Signed = kindOfInt(t), t.Encoding == btf.Signed
		isLittle := binary.NativeEndian.Uint16([]byte{1, 0}) == 1
		l.Reversed = l.Kind == layout.Int && size > 1 && (bigEndian && isLittle || littleEndian && !isLittle)
	case *btf.Enum:
		if isWord(size) {
			l.Kind, l.Signed = layout.Enum, t.Signed
			for _, value := range t.Values {
				l.Names = append(l.Names, layout.Name{Name: value.Name, Value: int64(value.Value)})
			}
		}
	case *btf.Pointer:
		if isKernelPointer(t) {
			l.Kind = layout.Kernel
		}
	case *btf.Struct:
		b.fields(&l, layout.Struct, t.Name, t.Members)
	case *btf.Union:
		b.fields(&l, layout.Union, t.Name, t.Members)
	case *btf.Datasec:
		b.variables(&l, t)
	case *btf.Array:
		element := b.convert(t.Type)
		if element.Bytes > 0 && element.Bytes*int(t.Nelems) == size {
			l.Kind, l.Element, l.Count = layout.Array, &element, int(t.Nelems)
		}
	}
	return l
}

func isWord(bytes int) bool { return bytes == 1 || bytes == 2 || bytes == 4 || bytes == 8 }

func kindOfInt(t *btf.Int) string {
	switch {
	case t.Size == 1 && t.Encoding == btf.Bool:
		return layout.Bool
	case t.Size == 1 && (t.Encoding == btf.Char || t.Name == "char"):
		return layout.Char
	case isWord(int(t.Size)):
		return layout.Int
	}
	return layout.Bytes
}

func (b *layoutBuilder) fields(l *layout.Layout, kind, name string, members []btf.Member) {
	if isKernelStruct(name) {
		l.Kind = layout.Kernel
		return
	}
	if isAddressStruct(name) {
		l.Type = kind + " " + name // before any typedef
	}
	l.Kind = kind
	for _, m := range members {
		b.field(l, layout.Field{Name: m.Name, Offset: int(m.Offset), Bits: int(m.BitfieldSize)}, m.Type)
	}
}

// variables makes the global variables of a data section the members of l. Static variables of
// linked files can share a name, which identifies none of them, so their bytes stay unnamed.
func (b *layoutBuilder) variables(l *layout.Layout, section *btf.Datasec) {
	l.Kind = layout.Struct
	named := make(map[string]int)
	for _, v := range section.Vars {
		named[v.Type.TypeName()]++
	}
	for _, v := range section.Vars {
		variable, is := v.Type.(*btf.Var)
		if is && named[variable.Name] == 1 {
			b.field(l, layout.Field{Name: variable.Name, Offset: int(v.Offset) * 8}, variable.Type)
		}
	}
}

// field adds a field, unless it is empty or reaches beyond l.
func (b *layoutBuilder) field(l *layout.Layout, f layout.Field, t btf.Type) {
	f.Layout = b.convert(t)
	bits := f.Bits
	if bits == 0 {
		bits = 8 * f.Layout.Bytes
	}
	if bits > 0 && f.Offset+bits <= 8*l.Bytes && f.Bits <= 64 {
		l.Fields = append(l.Fields, f)
	}
}

// isOrdered reports whether a typedef is __be32 or similar. order is "be" or
// "le".
func isOrdered(name, order string) bool {
	bits, is := strings.CutPrefix(strings.TrimLeft(name, "_"), order)
	return is && (bits == "16" || bits == "32" || bits == "64")
}

// isKernelStruct reports whether the kernel keeps data of its own in such a
// struct (btf_get_field_type, kernel/bpf/btf.c).
func isKernelStruct(name string) bool {
	switch name {
	case "bpf_spin_lock", "bpf_res_spin_lock", "bpf_timer", "bpf_wq", "bpf_task_work",
		"bpf_list_head", "bpf_list_node", "bpf_rb_root", "bpf_rb_node", "bpf_refcount":
		return true
	}
	return false
}

// isAddressStruct reports whether package layout knows the content of such a
// struct by its name.
func isAddressStruct(name string) bool {
	return name == "in_addr" || name == "in6_addr" || name == "v6addr" || name == "macaddr"
}

// isKernelPointer reports whether the pointer is a reference of the kernel,
// which is never shown.
func isKernelPointer(p *btf.Pointer) bool {
	for t := p.Target; ; {
		switch under := t.(type) {
		case *btf.TypeTag:
			if strings.Contains(under.Value, "kptr") || under.Value == "uptr" {
				return true
			}
			t = under.Type
		case *btf.Const:
			t = under.Type
		case *btf.Volatile:
			t = under.Type
		default:
			return false
		}
	}
}

// nameOfType returns the name in C of a type without typedef.
func nameOfType(t btf.Type) string {
	switch t := t.(type) {
	case *btf.Struct:
		return strings.TrimRight("struct "+t.Name, " ")
	case *btf.Union:
		return strings.TrimRight("union "+t.Name, " ")
	case *btf.Enum:
		return strings.TrimRight("enum "+t.Name, " ")
	case *btf.Pointer:
		return nameOfType(unqualified(t.Target)) + " *"
	case *btf.Array:
		return fmt.Sprintf("%s[%d]", nameOfType(unqualified(t.Type)), t.Nelems)
	case *btf.Void:
		return "void"
	}
	return t.TypeName()
}

// unqualified returns t without const and similar qualifiers, but with
// typedefs.
func unqualified(t btf.Type) btf.Type {
	for {
		switch under := t.(type) {
		case *btf.Const:
			t = under.Type
		case *btf.Volatile:
			t = under.Type
		case *btf.Restrict:
			t = under.Type
		case *btf.TypeTag:
			t = under.Type
		default:
			return t
		}
	}
}
