//go:build linux

package mapwatch

import (
	"testing"

	"github.com/cilium/ebpf"
)

// TestOwnProgramsAreKnown: the agent loads these programs with a replicated map. If one counted as a
// user's program, the map would have lost its program afterwards.
func TestOwnProgramsAreKnown(t *testing.T) {
	for _, load := range []func() (*ebpf.CollectionSpec, error){loadArmed, loadCode, loadInplace, loadLookup, loadTally, loadTimers, loadTypereader, loadWindow} {
		spec, err := load()
		if err != nil {
			t.Fatal(err)
		}
		for name, p := range spec.Programs {
			if !isOwnProgram(p.Type, name[:min(len(name), NameBytes)]) {
				t.Errorf("program %s counts as a user's", name)
			}
		}
	}
}
