//go:build linux

package mapwatch

import (
	"log/slog"
	"sync"

	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Host is the kernel of this machine. It is safe for concurrent use.
type Host struct {
	capture capture.Host
	writer  writer

	// Trial is for a process that only finds out what would work: a Tally then leaves no notes. Set it
	// before Open.
	Trial bool
	// Log gets warnings about what this kernel or these privileges leave undone; nil: none. Set it before Open.
	Log *slog.Logger

	inner  innerLists
	types  typeReader
	codes  codeReader
	uses   useLister
	notes  notesSweeper
	slices sliceReader

	warned  sync.Map  // the messages of warnOnce
	orphans sync.Once // see nameOrphans

	lruScales func() bool // lruScales, asked once
	listsOnce sync.Once   // see openListCounter
}

var _ Kernel = (*Host)(nil)

// OpenHost does not ask the kernel for anything: Open and Watch show what the
// kernel allows.
func OpenHost() (*Host, error) {
	h := new(Host)
	h.notes.host = h
	h.capture.Warn = h.warn
	h.lruScales = sync.OnceValue(func() bool {
		scales, err := lruScales()
		if err != nil {
			h.warn("cannot test when this kernel's LRU maps evict, so a delete in a small LRU map can count as an eviction and stay on the other hosts; "+
				"allow sched_setaffinity (systemd: SystemCallFilter=sched_setaffinity) and the creation of maps (CAP_BPF)", "error", err)
		}
		return scales
	})
	return h, nil
}

func (h *Host) warn(message string, attributes ...any) {
	if h.Log != nil {
		h.Log.Warn(message, attributes...)
	}
}

// warnOnce is warn for a cause that is the same for all maps.
func (h *Host) warnOnce(message string, attributes ...any) {
	if _, again := h.warned.LoadOrStore(message, true); !again {
		h.warn(message, attributes...)
	}
}

// Now returns CLOCK_BOOTTIME in nanoseconds, the clock of
// bpf_ktime_get_boot_ns.
func (h *Host) Now() int64 { return sys.BootTime() }

// Boot returns the kernel's boot_id.
func (h *Host) Boot() string { return sys.BootID() }

// Close waits for an Apply in progress. Open maps can still be read; a later
// Apply returns ErrGone. Further calls do nothing.
func (h *Host) Close() error {
	h.writer.close()
	h.capture.Writer.Close()
	h.notes.close()
	h.uses.close()
	h.codes.close()
	h.slices.close()
	return nil
}

func (*Host) isHost() {}

// IsHost reports whether a kernel is a Host, or embeds a Host. Any other kernel may be a simulation.
func IsHost(k Kernel) bool {
	_, is := k.(interface{ isHost() })
	return is
}
