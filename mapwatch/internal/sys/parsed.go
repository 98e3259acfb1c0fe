package sys

import (
	"bytes"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/sys/parsecache"
)

// These are the keys in package parsecache.
type (
	kernelKey struct{}
	objectKey *byte
)

// BTFCache returns the kernel's types, which all callers share (see package parsecache). Callers must
// not modify the types.
func BTFCache() *btf.Cache {
	cache, _ := parsecache.Get(kernelKey{}, func() (*btf.Cache, error) { return btf.NewCache(), nil })
	return cache
}

// ReadObject parses an embedded BPF object, or finds it in package parsecache. The result is a copy as
// CopySettings makes it.
func ReadObject(elf []byte) (*ebpf.CollectionSpec, error) {
	shared, err := parsecache.Get(objectKey(&elf[0]), func() (*ebpf.CollectionSpec, error) {
		return ebpf.LoadCollectionSpecFromReader(bytes.NewReader(elf))
	})
	if err != nil {
		return nil, err
	}
	return CopySettings(shared), nil
}

// CopySettings returns a copy of spec whose maps and variables the caller may modify. The programs stay
// shared, because copying all of them costs almost as much as parsing. The caller may replace the field
// Programs, but must copy a program before modifying it.
func CopySettings(spec *ebpf.CollectionSpec) *ebpf.CollectionSpec {
	settings := *spec
	settings.Programs = nil
	own := settings.Copy()
	own.Programs = spec.Programs
	return own
}

// LoadOptions returns the options for loading an object that refers to the kernel's types; cache is
// not nil. Our programs use no type of a module, but by default the loader decodes and searches the
// types of every loaded module.
func LoadOptions(cache *btf.Cache, replacements map[string]*ebpf.Map) *ebpf.CollectionOptions {
	kernel, _ := cache.Kernel() // Without the types, the loader tries again and reports the error.
	return &ebpf.CollectionOptions{Cache: cache, Programs: ebpf.ProgramOptions{KernelTypes: kernel}, MapReplacements: replacements}
}
