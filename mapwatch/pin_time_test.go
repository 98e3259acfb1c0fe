//go:build linux

package mapwatch_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestPinnedAt: the time is that of the last step that made the target lead to the map.
func TestPinnedAt(t *testing.T) {
	need.Root(t)
	dir, h := need.BPFFS(t), openHost(t)
	first, renamed, link := filepath.Join(dir, "first"), filepath.Join(dir, "renamed"), filepath.Join(dir, "link")
	const tick = 20 * time.Millisecond // file times come from a coarse clock
	pinnedAt := func(target string) (at int64, id uint32) {
		m, err := h.Open(target)
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		return m.PinnedAt(), m.Shape().ID
	}
	for _, step := range []struct {
		target string
		make   func() error
	}{
		{first, func() error {
			pinMap(t, first, &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 1})
			return nil
		}},
		{renamed, func() error { return os.Rename(first, renamed) }},
		{link, func() error { return os.Symlink(renamed, link) }},
		{filepath.Join(dir, "current", "renamed"), func() error { return os.Symlink(dir, filepath.Join(dir, "current")) }},
	} {
		before := h.Now()
		time.Sleep(10 * tick)
		if err := step.make(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(tick)
		at, id := pinnedAt(step.target)
		if at < before || at > h.Now()-int64(tick)/2 {
			t.Errorf("%s: pinned at %d, want after %d and before the present", step.target, at, before)
		}
		if at, _ := pinnedAt(fmt.Sprint("id:", id)); at != 0 {
			t.Errorf("a target by ID is pinned at %d", at)
		}
	}
}
