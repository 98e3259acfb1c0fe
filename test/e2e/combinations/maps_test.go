//go:build e2e

package combinations

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/cilium/ebpf"
)

// loaded is what the loader of one host has created for a cell.
type loaded struct {
	maps     []*ebpf.Map // The programs write these: one map, or the inner maps.
	programs []*ebpf.Program
	fallback *ebpf.Map

	connections *ebpf.Map // keeps the cell's map
	ports       *ebpf.Map // has the free ports
}

func (r *run) isKept() bool { return r.option == keeps || r.kind.References }

// items returns the cell's items in a host's configuration.
func (r *run) items(h *host) string {
	pin := h.Pins + "/" + r.name
	lines := []string{"name: " + r.name, "target: " + pin}
	switch r.form {
	case inner:
		lines[1] += "/*"
		lines = append(lines, "inner: same")
	case fallback:
		lines = append(lines, "into: "+pin+"_fallback")
	}
	if r.percpu != "" {
		lines = append(lines, "percpu: "+r.percpu)
	}
	if fields := r.fields(h); fields != nil {
		lines = append(lines, "fields: {"+strings.Join(fields, ", ")+"}")
	}
	if r.option.expires() { // Without a group, all maps with expire would be related.
		lines = append(lines, "group: "+r.name)
	}
	keeper := []string{"name: " + r.name + "_connections", "target: " + pin + "_connections"}
	if r.kind.References || (r.option == keeps && r.without == "") {
		keeper = append(keeper, "keeps: "+r.name+"=value")
	}
	if r.option == refresh {
		lines = append(lines, fmt.Sprint("expire: ", lifetime))
	}
	switch o := r.option; {
	case o == keeps:
		keeper = append(keeper, "idle-timeout: 2h")
		if r.kind.inKey() {
			keeper = append(keeper, fmt.Sprintf("fields: {value: %q}", r.declaration(h)))
		}
	case o == noOption, r.without == withoutOption, o.isOneWay() && h.id != b:
	case o == idleTimeout:
		lines = append(lines, "idle-timeout: 2h")
	case o == expire:
		lines = append(lines, fmt.Sprint("expire: ", lifetime))
	case o == refresh:
		lines = append(lines, fmt.Sprint("refresh: ", lifetime/8))
	case o == free:
		lines = append(lines, "free: "+pin+"_ports=key")
	case o == only:
		lines = append(lines, fmt.Sprint("only: value.state!=", special))
	default:
		lines = append(lines, string(o))
	}
	text := "  - " + strings.Join(lines, "\n    ") + "\n"
	if r.isKept() {
		text += "  - " + strings.Join(keeper, "\n    ") + "\n"
	}
	return text
}

func (r *run) declaration(h *host) string {
	if r.without == withoutKind {
		return r.kind.control
	}
	return strings.Replace(r.kind.text, "/ROWS", h.Pins+"/rows_"+r.kind.Name, 1)
}

func (r *run) fields(h *host) (fields []string) {
	name := "value.field"
	if r.kind.inKey() {
		name = "key[0:4]"
	} else if r.namesBytes() {
		name = fmt.Sprintf("value[%d:%d]", r.field.at, r.field.at+r.field.width)
	}
	if text := r.declaration(h); text != "" {
		fields = append(fields, fmt.Sprintf("%q: %q", name, text))
	}
	if r.hasCounts() && !r.kind.isCount() {
		fields = append(fields, "value.packets: count up")
	}
	return fields
}

// load runs a host's loader. A later call replaces the cell's maps by empty ones.
func (r *run) load(h int) {
	spec, l := r.spec(r.layout), &r.loaded[h]
	if r.option == evictDeletes && r.isLRU() && h != a { // A flood must evict only on host a.
		spec.MaxEntries *= 4
	}
	var counters []member
	if counter, counts := r.counter(); counts {
		counters = append(counters, counter)
	}
	l.maps, l.programs = nil, nil
	if r.form == fallback {
		l.fallback = r.pin(h, "_fallback", r.create(spec))
	}
	for len(l.maps) == 0 || (r.form == inner && len(l.maps) < 2) {
		m := r.create(spec)
		program, err := newProgram(m, counters)
		r.must(err)
		r.closers = append(r.closers, program)
		l.maps, l.programs = append(l.maps, m), append(l.programs, program)
	}
	target := l.maps[0]
	if r.form == inner {
		target = r.create(&ebpf.MapSpec{Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 2, InnerMap: spec,
			Contents: []ebpf.MapKV{{Key: uint32(0), Value: l.maps[0]}, {Key: uint32(1), Value: l.maps[1]}}})
	}
	r.pin(h, "", target)
	if r.isKept() && l.connections == nil {
		l.connections = r.pin(h, "_connections", r.create(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 8, ValueSize: spec.KeySize, MaxEntries: 64}))
	}
	if r.option == free && l.ports == nil {
		l.ports = r.pin(h, "_ports", r.create(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: spec.KeySize, ValueSize: 1, MaxEntries: 8}))
		r.must(l.ports.Put(r.key(h), uint8(1)))
	}
}

func (r *run) create(spec *ebpf.MapSpec) *ebpf.Map {
	m, err := ebpf.NewMap(spec)
	r.must(err)
	r.closers = append(r.closers, m)
	return m
}

func (r *run) pin(h int, suffix string, m *ebpf.Map) *ebpf.Map {
	path := r.hosts[h].Pins + "/" + r.name + suffix
	r.must(m.Pin(path + "_new"))
	r.must(os.Rename(path+"_new", path))
	return m
}

// key returns the story's key on a host.
func (r *run) key(h int) []byte {
	n := uint64(3)
	switch {
	case r.form == global:
		n = 0
	case r.isTrie():
		return []byte{24, 0, 0, 0, 192, 0, 2, 0}
	case r.kind.inKey():
		n = r.hosts[h].number(1)
	}
	return binary.NativeEndian.AppendUint32(nil, uint32(n))
}

// slots returns how many values a host has for one key: one for each CPU or inner map.
func (r *run) slots() int {
	switch {
	case r.percpu != "":
		return ebpf.MustPossibleCPU()
	case r.form == inner:
		return 2
	}
	return 1
}

// isOnlyInFallback reports whether a host's programs have not inserted the key into a map with into.
func (r *run) isOnlyInFallback(h int) bool {
	if r.form != fallback {
		return false
	}
	value, err := r.loaded[h].maps[0].LookupBytes(r.key(h))
	r.must(err)
	return value == nil
}

// read returns the value that a host's programs find in each slot, or nil where they find none.
func (r *run) read(h int) ([][]byte, error) {
	l := r.loaded[h]
	values := make([][]byte, r.slots())
	var err error
	if r.percpu != "" {
		err = l.maps[0].Lookup(r.key(h), values)
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return make([][]byte, r.slots()), nil
		}
		return values, err
	}
	for i, m := range l.maps {
		values[i], err = m.LookupBytes(r.key(h))
		if values[i] == nil && err == nil && l.fallback != nil {
			values[i], err = l.fallback.LookupBytes(r.key(h))
		}
		if err != nil {
			return nil, err
		}
	}
	return values, nil
}
