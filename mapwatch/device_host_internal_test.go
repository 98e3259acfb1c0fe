//go:build linux

package mapwatch

import (
	"bytes"
	"slices"
	"testing"

	"github.com/cilium/ebpf/btf"
)

func TestDeclaredNames(t *testing.T) {
	section := &btf.Datasec{Name: ".maps", Size: 24}
	v4, v6 := &btf.Int{Name: "v4", Size: 4}, &btf.Int{Name: "v6", Size: 16}
	for i, name := range []string{"blocked_addresses_v4", "blocked_addresses_v6", "rules"} {
		key := btf.Member{Name: "key", Type: &btf.Pointer{Target: []btf.Type{v4, v6, v4}[i]}}
		v := &btf.Var{Name: name, Type: &btf.Struct{Size: 8, Members: []btf.Member{key}}}
		section.Vars = append(section.Vars, btf.VarSecinfo{Type: v, Offset: uint32(8 * i), Size: 8})
	}
	var b btf.Builder
	keyType, _ := b.Add(v6)
	_, _ = b.Add(section) // Marshal or the comparison fails if Add does.
	raw, err := b.Marshal(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	types, err := btf.LoadSpecFromReader(bytes.NewReader(raw))
	if err != nil {
		t.Fatal(err)
	}
	info := mapInfo{keyType: uint32(keyType)}
	copy(info.name[:], "blocked_address")
	for hasTheseTypes, want := range map[bool][]string{true: {"blocked_addresses_v6"}, false: {"blocked_addresses_v4", "blocked_addresses_v6"}} {
		if got := declaredNames(types, hasTheseTypes, info); !slices.Equal(got, want) {
			t.Errorf("the map has these types: %t: got %q, want %q", hasTheseTypes, got, want)
		}
	}
}
