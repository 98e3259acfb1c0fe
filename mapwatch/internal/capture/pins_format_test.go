//go:build linux

package capture

import (
	"path/filepath"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// TestPinnedFormat: an agent finds what one of the last release has pinned, as long as both have the
// same capture programs. These are the names that the release gives a set. If one changes, the agent
// replaces the set and scans, so an upgrade loses the times of the changes of its own duration.
func TestPinnedFormat(t *testing.T) {
	programs := _CaptureBytes
	defer func() { _CaptureBytes = programs }()
	_CaptureBytes = []byte("programs")
	plan := capturePlan{mode: bpfmap.ModeFexit, ringBytes: 1 << 20, shapes: []bpfmap.Shape{
		{ID: 42, Type: bpfmap.TypeHash, KeyBytes: 4, ValueBytes: 8, MaxEntries: 100, Name: "flows", Target: "/sys/fs/bpf/flows"},
		{ID: 43, Type: bpfmap.TypeLRUHash, KeyBytes: 16, ValueBytes: 64},
	}}
	p := pins{dir: "/sys/fs/bpf/mapgossip"}
	set := plan.setName("6e7eba98-2a6f-4e8d-8907-fb306b2369e1")
	for _, test := range []struct{ got, want string }{
		{p.path(set), "/sys/fs/bpf/mapgossip/capture_5078759d63ff3e603a9fc3fb7c0b1469"},
		{filepath.Join(setUnfinished, mapFile(".bss")), "capture_unfinished/map_bss"},
		{mapFile(captureMapWatched), "map_watched"},
		{programFile("fexit_update"), "program_fexit_update"},
		{linkFile("fexit_update"), "link_fexit_update"},
	} {
		if test.got != test.want {
			t.Errorf("%s, want %s", test.got, test.want)
		}
	}
}
