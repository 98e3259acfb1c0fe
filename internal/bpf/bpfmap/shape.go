package bpfmap

import (
	"bytes"
	"encoding/binary"
)

// Shape describes a map. It does not change while the map is open.
type Shape struct {
	Target     string // as passed to Open
	ID         uint32 // the kernel's number for this map
	Name       string // the kernel's name, at most 15 bytes
	Type       string // as bpftool prints it: "hash"
	KeyBytes   int
	ValueBytes int // as a program sees a value
	MaxEntries int
	// EvictsFrom is for types that evict (Evicts): while there are fewer elements,
	// an insertion evicts none. 0: it can evict one at any time. The kernel evicts
	// before it has MaxEntries elements.
	EvictsFrom int
	// CPUs is not 0 for per-CPU types: how many values an element has, one for
	// each possible CPU of this host. See Slot.
	CPUs int
	// ListEntries is not 0 for an LRU map with BPF_F_NO_COMMON_LRU: how many elements the list of each
	// possible CPU holds. An insertion uses only the list of the CPU that it runs on. See Host.CPUs.
	ListEntries int
}

// ElementBytes returns the size of what Lookup, Scan and Apply have as the
// value of an element. In a per-CPU map these are the values of all CPUs end to
// end, each rounded up to 8 bytes, as system calls have them.
func (s Shape) ElementBytes() int {
	if s.CPUs == 0 {
		return s.ValueBytes
	}
	return s.CPUs * roundUp(s.ValueBytes)
}

// Slot returns the part of an element's value that programs on one CPU see. In
// maps that are not per-CPU, it is the value.
func (s Shape) Slot(value []byte, cpu int) []byte {
	return value[cpu*roundUp(s.ValueBytes):][:s.ValueBytes]
}

func roundUp(bytes int) int { return (bytes + 7) &^ 7 }

// IsArray reports whether the map has all of its keys all the time: see TypeArray.
func (s Shape) IsArray() bool { return s.Type == TypeArray || s.Type == TypePerCPUArray }

// IsPerCPU reports whether an element has a value for each CPU.
func (s Shape) IsPerCPU() bool {
	return s.Type == TypePerCPUHash || s.Type == TypeLRUPerCPUHash || s.Type == TypePerCPUArray
}

// Evicts reports whether the map makes room instead of being full.
func (s Shape) Evicts() bool { return s.Type == TypeLRUHash || s.Type == TypeLRUPerCPUHash }

// Types that can be replicated; values of Shape.Type.
const (
	TypeHash = "hash"
	// TypeLRUHash: evicts instead of being full. Lookup and Scan do not count
	// as use of an element.
	TypeLRUHash = "lru_hash"
	// TypeArray: a key is an index, 4 bytes in the host's byte order. An
	// element that is all zero counts as absent for Lookup, Scan and Watch;
	// deleting an element writes zeros.
	TypeArray = "array"
	// TypeLPMTrie: a key is the prefix length in bits, 4 bytes in the host's
	// byte order, and then the bytes of the prefix. In all keys that this
	// package returns, the bits after the prefix are zero.
	TypeLPMTrie = "lpm_trie"
	// TypeRHash: a hash map that grows and shrinks with its content (Linux 7.2). It
	// overwrites values in place, as an array does.
	TypeRHash = "rhash"

	// Per-CPU types: a program reads and writes the value of its own CPU, and a
	// system call those of all CPUs. A Change has the value that a program wrote,
	// or the first one of a system call. An element of an array is absent if all of
	// its values are zero.
	TypePerCPUHash    = "percpu_hash"
	TypeLRUPerCPUHash = "lru_percpu_hash"
	TypePerCPUArray   = "percpu_array"
)

// Canonical returns a copy of key as Map.Scan and Change have it: in the key of
// an LPM trie, the bits after the prefix are zero. Keys of other types do not
// change.
func (s Shape) Canonical(key []byte) []byte {
	own := bytes.Clone(key)
	s.Canonicalize(own)
	return own
}

// Canonicalize is Canonical in place. The kernel stores the bits after the prefix
// but ignores them, so one key can have several forms.
func (s Shape) Canonicalize(key []byte) {
	const prefixBytes = 4 // A trie's key begins with its prefix length.
	if s.Type != TypeLPMTrie || len(key) < prefixBytes {
		return
	}
	bits := uint64(binary.NativeEndian.Uint32(key))
	data := key[prefixBytes:]
	if bits >= 8*uint64(len(data)) {
		return
	}
	data[bits/8] &^= 0xff >> (bits % 8)
	clear(data[bits/8+1:])
}
