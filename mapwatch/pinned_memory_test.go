//go:build linux

package mapwatch_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestPinnedMemoryLastsAsLongAsItsPin(t *testing.T) {
	const size = 64 << 10
	pin := filepath.Join(need.BPFFS(t), "mapgossip", "state_tail_01")
	for i, step := range []struct {
		want  byte
		unpin bool
	}{{0, false}, {7, true}, {0, true}} {
		memory, release, err := mapwatch.PinnedMemory(pin, size)
		if err != nil {
			t.Fatal(err)
		}
		if got := memory[size-1]; got != step.want {
			t.Errorf("step %d: the memory has %d, want %d", i, got, step.want)
		}
		memory[size-1] = 7
		if info, err := os.Stat(pin); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("step %d: the pin is %v: %v", i, info, err)
		}
		if err := release(step.unpin); err != nil {
			t.Error(err)
		}
	}
}

// An agent that replicated its pinned memory would save each change of that memory in it.
func TestPinnedMemoryIsNoTarget(t *testing.T) {
	pin := filepath.Join(need.BPFFS(t), "state_tail_01")
	_, release, err := mapwatch.PinnedMemory(pin, 4096)
	if err != nil {
		t.Fatal(err)
	}
	defer release(true)
	if _, err := openHost(t).Open(pin); !errors.Is(err, mapwatch.ErrType) {
		t.Errorf("got %v, want a refusal", err)
	}
}

func TestPinnedMemoryRefusesASharedPin(t *testing.T) {
	for name, share := range map[string]func(pin string) error{
		"mode":  func(pin string) error { return os.Chmod(pin, 0o640) },
		"owner": func(pin string) error { return os.Chown(pin, os.Geteuid()+1, -1) },
	} {
		t.Run(name, func(t *testing.T) {
			pin := filepath.Join(need.BPFFS(t), "state_tail_01")
			_, release, err := mapwatch.PinnedMemory(pin, 4096)
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(release(false), share(pin)); err != nil {
				t.Fatal(err)
			}
			if _, _, err := mapwatch.PinnedMemory(pin, 4096); !errors.Is(err, mapwatch.ErrPermission) {
				t.Errorf("got %v", err)
			}
		})
	}
}
