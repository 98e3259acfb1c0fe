package sys

import (
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
)

// btfCacheLifetime covers the start of an agent, which loads several programs.
const btfCacheLifetime = 5 * time.Second

var sharedBTF struct {
	sync.Mutex
	cache *btf.Cache
}

// BTFCache returns a cache of the kernel's types that all callers share for a few seconds. Decoding
// the types is the largest cost of a start, but they take megabytes that an idle agent does not
// need. Callers must not modify the types.
func BTFCache() *btf.Cache {
	sharedBTF.Lock()
	defer sharedBTF.Unlock()
	if sharedBTF.cache == nil {
		sharedBTF.cache = btf.NewCache()
		time.AfterFunc(btfCacheLifetime, func() {
			sharedBTF.Lock()
			defer sharedBTF.Unlock()
			sharedBTF.cache = nil
		})
	}
	return sharedBTF.cache
}

// LoadOptions returns the options for loading an object that refers to the kernel's types; cache is
// not nil. Our programs use no type of a module, but by default the loader decodes and searches the
// types of every loaded module.
func LoadOptions(cache *btf.Cache, replacements map[string]*ebpf.Map) *ebpf.CollectionOptions {
	kernel, _ := cache.Kernel() // Without the types, the loader tries again and reports the error.
	return &ebpf.CollectionOptions{Cache: cache, Programs: ebpf.ProgramOptions{KernelTypes: kernel}, MapReplacements: replacements}
}
