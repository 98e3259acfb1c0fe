package parsecache

import (
	"runtime"
	"testing"
)

func TestValuesLastUntilTheLastRelease(t *testing.T) {
	type key struct{}
	parses := 0
	want := func(when string, total int) {
		t.Helper()
		runtime.GC()
		got, _ := Get(key{}, func() (int, error) {
			parses++
			return parses, nil
		})
		if got != total {
			t.Errorf("%s: the value is of parse %d, want %d", when, got, total)
		}
	}
	runtime.GC()
	first := Hold()
	want("at first", 1)
	want("while held", 1)
	second := Hold()
	first()
	first()
	want("while another caller holds the cache", 1)
	second()
	want("after the last release", 2)
	want("while nobody holds the cache", 3)
	runtime.KeepAlive(first) // A released hold keeps nothing, even if its function is still referenced.
}
