// Package parsecache shares what is costly to parse and needed only while programs are loaded: the
// kernel's types and our BPF objects. They take megabytes that an idle agent does not need.
//
// Work that loads several programs, such as a start, calls Hold. Each value is then parsed once,
// however long the work takes. While nobody holds the cache, the next garbage collection empties it.
// All functions are safe for concurrent use.
package parsecache

import (
	"sync"
	"sync/atomic"
	"weak"
)

var current struct {
	sync.Mutex
	values weak.Pointer[sync.Map]
}

// values returns the cache, which is new if the garbage collector has freed the previous one.
func values() *sync.Map {
	current.Lock()
	defer current.Unlock()
	m := current.values.Value()
	if m == nil {
		m = new(sync.Map)
		current.values = weak.Make(m)
	}
	return m
}

// Hold keeps all present and future values until release is called. Further calls of release do
// nothing.
func Hold() (release func()) {
	var held atomic.Pointer[sync.Map]
	held.Store(values())
	return func() { held.Store(nil) }
}

// Get returns the result of parse, which it calls unless the cache has the key. All callers share the
// result, and must not modify it. As with context.WithValue, each use needs its own type of key.
func Get[K comparable, V any](key K, parse func() (V, error)) (V, error) {
	once, _ := values().LoadOrStore(key, sync.OnceValues(parse))
	return once.(func() (V, error))()
}
