//go:build linux

package mapwatch

import (
	"errors"
	"fmt"
	"math/bits"
	"os"
	"time"

	"github.com/mapgossip/mapgossip/internal/sys/parsecache"
	"github.com/mapgossip/mapgossip/mapwatch/internal/capture"
)

const (
	defaultRingBytes = 8 << 20
	defaultPoll      = time.Millisecond
	defaultQueue     = 256
)

// Watch implements Kernel. This Host must have opened all maps, and no kernel
// map may be listed twice. With ModeAuto, a host without trampolines is no
// error: Reason then says why the Watch only scans, and Capture which maps it
// leaves to the scan. ModeAuto also scans in a container whose end could
// deadlock the kernel.
//
// Several watches can run at the same time; each has its own ring and programs.
// Close them before the Host. The first Watch warns in Log about pinned captures that nobody reads.
func (h *Host) Watch(maps []Map, options Options) (Watch, error) {
	options, err := withDefaults(options)
	if err != nil {
		return nil, err
	}
	shapes, err := h.watchShapes(maps)
	if err != nil {
		return nil, err
	}
	defer parsecache.Hold()() // The capture may try several modes.
	w, whyScan, err := h.capture.Watch(shapes, options)
	if err != nil {
		return nil, err
	}
	h.orphans.Do(h.nameOrphans)
	if w == nil {
		return newScanWatch(h.Now, shapes, whyScan), nil
	}
	return &hookWatch{w, h}, nil
}

// nameOrphans warns about the pinned captures that nobody reads. A trial does not take over the
// agent's capture, and would mistake that capture for an orphan.
func (h *Host) nameOrphans() {
	if h.Log == nil || h.Trial {
		return
	}
	for _, path := range capture.Orphans() {
		h.warn("no running agent reads the hooks that --capture-pins has left in this directory, and they slow down map updates on this host; "+
			"remove the directory with rm -r, unless it belongs to another agent that will start again", "directory", path)
	}
}

// hookWatch is the Watch of ModeFexit and ModeFentry.
type hookWatch struct {
	*capture.Watch
	host *Host
}

var _ Shortcut = (*hookWatch)(nil)

// Replace implements Watch.
func (w *hookWatch) Replace(mapIndex int, m Map) error {
	shapes, err := w.host.watchShapes([]Map{m})
	if err != nil {
		return err
	}
	return w.Watch.Replace(mapIndex, shapes[0])
}

// HooksNeedAddresses reports whether a Watch with hooks reads /proc/kallsyms, which takes CAP_SYSLOG. That is so if
// the kernel's BTF has no variables, as in most builds of Linux 5.10 and 5.11.
func HooksNeedAddresses() bool { return capture.NeedsAddresses() }

func (h *Host) watchShapes(maps []Map) ([]Shape, error) {
	shapes := make([]Shape, 0, len(maps))
	seen := make(map[uint32]string, len(maps))
	for _, m := range maps {
		shape := m.Shape()
		if own, ok := m.(*hostMap); !ok || own.host != h {
			return nil, fmt.Errorf("watch map %s: it was not opened by this host; open it with Host.Open", shape.Target)
		}
		if first, twice := seen[shape.ID]; twice {
			return nil, fmt.Errorf("watch map %s: it is the kernel's map %d, and so is %s; name it once", shape.Target, shape.ID, first)
		}
		seen[shape.ID] = shape.Target
		shapes = append(shapes, shape)
	}
	return shapes, nil
}

// withDefaults fills zero fields with their defaults. It reports all errors at
// once.
func withDefaults(o Options) (Options, error) {
	if o.Mode == "" {
		o.Mode = ModeAuto
	}
	if o.RingBytes == 0 {
		o.RingBytes = max(defaultRingBytes, os.Getpagesize())
	}
	if o.Poll == 0 {
		o.Poll = defaultPoll
	}
	if o.Queue == 0 {
		o.Queue = defaultQueue
	}
	var errs []error
	switch o.Mode {
	case ModeAuto, ModeFexit, ModeFentry, ModeScan:
	default:
		errs = append(errs, fmt.Errorf("watch maps: capture mode %q: want auto, fexit, fentry or scan", o.Mode))
	}
	// The kernel refuses rings above UINT_MAX/4 bytes.
	if o.RingBytes < os.Getpagesize() || bits.OnesCount(uint(o.RingBytes)) != 1 || o.RingBytes > 1<<29 {
		errs = append(errs, fmt.Errorf("watch maps: ring of %d bytes: want a power of two from %d to %d", o.RingBytes, os.Getpagesize(), 1<<29))
	}
	if o.Poll < 0 {
		errs = append(errs, fmt.Errorf("watch maps: poll interval %v: want more than zero", o.Poll))
	}
	if o.Queue < 0 {
		errs = append(errs, fmt.Errorf("watch maps: queue of %d batches: want more than zero", o.Queue))
	}
	return o, errors.Join(errs...)
}
