//go:build linux

package mapwatch

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"os"
	"slices"
	"strings"
	"time"
)

const (
	defaultRingBytes = 8 << 20
	defaultPoll      = time.Millisecond
	defaultQueue     = 256
)

// Watch implements Kernel. This Host must have opened all maps, and no kernel
// map may be listed twice. With ModeAuto, a host without trampolines is no
// error: Reason then says why the Watch only scans, and Capture which maps it
// leaves to the scan.
//
// Several watches can run at the same time; each has its own ring and programs.
// Close them before the Host.
func (h *Host) Watch(maps []Map, options Options) (Watch, error) {
	options, err := options.withDefaults()
	if err != nil {
		return nil, err
	}
	shapes, err := h.watchShapes(maps)
	if err != nil {
		return nil, err
	}
	var p *pins
	if options.Pins != "" {
		if p, err = openPins(options.Pins); err != nil {
			return nil, err
		}
	}
	w, err := h.watch(shapes, p, options)
	if p != nil && err != nil {
		err = errors.Join(err, p.Close())
	}
	return w, err
}

// watch is Watch for valid arguments. The Watch owns p.
func (h *Host) watch(shapes []Shape, p *pins, options Options) (Watch, error) {
	switch options.Mode {
	case ModeScan:
		return h.watchByScan("capture mode scan was asked for", shapes, p)
	case ModeFexit, ModeFentry:
		w, err := h.watchHooks(options.Mode, shapes, p, options)
		var refused typesRefused
		if errors.As(err, &refused) {
			err = cmp.Or(refused.of(shapes), err)
		}
		if err != nil {
			return nil, fmt.Errorf("capture by %s: %w", options.Mode, err)
		}
		if options.Mode == ModeFentry {
			w.reason = "capture mode fentry was asked for"
		}
		return w, nil
	}

	w, fexitErr := h.watchHooks(ModeFexit, shapes, p, options)
	if fexitErr == nil {
		return w, nil
	}
	if errors.Is(fexitErr, errNotPinned) {
		return nil, fexitErr
	}
	// Usually both fail for the same reason, but some kernels have a fault that
	// concerns only fexit.
	w, fentryErr := h.watchHooks(ModeFentry, shapes, p, options)
	if errors.Is(fentryErr, errNotPinned) {
		return nil, fentryErr
	}
	if fentryErr == nil {
		w.reason = fmt.Sprintf("capture by fexit: %v", fexitErr)
		return w, nil
	}
	if fexitErr.Error() == fentryErr.Error() {
		return h.watchByScan(fmt.Sprintf("capture by fexit and fentry: %v", fexitErr), shapes, p)
	}
	return h.watchByScan(fmt.Sprintf("capture by fexit: %v; by fentry: %v", fexitErr, fentryErr), shapes, p)
}

// watchByScan is watch without hooks. It pins nothing, and ends what an earlier
// watch pinned, because its records would not be read.
func (h *Host) watchByScan(reason string, shapes []Shape, p *pins) (Watch, error) {
	if p != nil {
		if err := p.remove(""); err != nil {
			return nil, err
		}
		if err := p.Close(); err != nil {
			return nil, err
		}
		reason = joinReasons(reason, "a scan has nothing to pin, so changes while no agent runs are found late")
	}
	return newScanWatch(h.Now, shapes, reason), nil
}

// watchHooks is watch with hooks. If a map type cannot be hooked, ModeAuto
// leaves it to the scan; other modes return an error.
func (h *Host) watchHooks(mode Mode, shapes []Shape, p *pins, options Options) (*hookWatch, error) {
	plan, err := h.planCapture(mode, shapes, options.RingBytes, p != nil)
	if err != nil {
		return nil, err
	}
	c, err := h.openCapture(plan, shapes, p, options)
	if err != nil {
		return nil, err
	}
	grace, err := newGracePeriods()
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return startHookWatch(h, c, plan, grace, p, options), nil
}

// openCapture takes over the capture that is pinned in p, or starts a new one.
func (h *Host) openCapture(plan *capturePlan, shapes []Shape, p *pins, options Options) (*capture, error) {
	var set string
	if p != nil {
		set = plan.setName(h.Boot())
		if c, err := h.takeOver(plan, set, p, options); err == nil {
			return c, nil
		}
		// If that fails, start a new capture. It requests a rescan of every
		// map, so the error does not matter.
	}
	c, err := plan.open()
	if err != nil {
		return nil, err
	}
	if err := h.begin(c, shapes, options.Mode); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	if p != nil {
		if err := p.pin(c, set); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// begin tests c and makes it watch the maps of these shapes, except types that
// it cannot hook.
func (h *Host) begin(c *capture, shapes []Shape, asked Mode) (err error) {
	if err := c.findSilent(uint32(len(shapes))); err != nil {
		return err
	}
	h.writer.add(c)
	if err := c.selfTest(uint32(len(shapes))); err != nil {
		return err
	}
	if asked != ModeAuto && len(c.refused) > 0 {
		return typesRefused(c.refused)
	}
	if c.firstMisses, err = c.readMisses(hooks()); err != nil {
		return err
	}
	for slot, shape := range shapes {
		if c.refused[shape.Type] != nil {
			continue
		}
		if err := c.watch(shape.ID, uint32(slot)); err != nil {
			return err
		}
	}
	if c.ledger != nil {
		for hook, missed := range c.firstMisses {
			c.ledger.set(ledgerFirstMisses+hook, missed)
			c.ledger.set(ledgerMisses+hook, missed)
		}
	}
	return nil
}

// takeOver returns the capture that an earlier watch with the same plan pinned.
func (h *Host) takeOver(plan *capturePlan, set string, p *pins, options Options) (*capture, error) {
	if !p.has(set) {
		return nil, fmt.Errorf("take over the pinned capture %s: %w", set, ErrNotFound)
	}
	c, err := plan.takeOver(p, set)
	if err != nil {
		return nil, err
	}
	shapes := plan.watched()
	if options.Mode != ModeAuto && len(c.refused) > 0 {
		return nil, errors.Join(typesRefused(c.refused), c.Close())
	}
	h.writer.add(c)
	err = c.selfTestTaken(uint32(len(shapes)))
	if err == nil {
		err = p.remove(set)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	for hook := range c.firstMisses {
		c.firstMisses[hook] = c.ledger.get(ledgerFirstMisses + hook)
	}
	return c, nil
}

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
func (o Options) withDefaults() (Options, error) {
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

// joinReasons joins the reasons that are not empty.
func joinReasons(reasons ...string) string {
	return strings.Join(slices.DeleteFunc(reasons, func(r string) bool { return r == "" }), "; ")
}
