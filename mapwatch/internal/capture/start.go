//go:build linux

package capture

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// Host holds what the watches of one mapwatch.Host share. The zero value is ready to use. Set the
// fields before the first watch; the methods are then safe for concurrent use.
type Host struct {
	// Writer makes the map writes that no watch of this Host records.
	Writer Writer
	// Warn, unless nil, logs a warning with attributes as log/slog takes them.
	Warn func(message string, attributes ...any)
	// KernelBTF, unless nil, replaces sys.BTFCache. Tests set it to parse the types once for
	// all their Hosts.
	KernelBTF *btf.Cache
}

func (h *Host) warn(message string, attributes ...any) {
	if h.Warn != nil {
		h.Warn(message, attributes...)
	}
}

// Watch attaches and tests hooks, and starts to capture changes of distinct maps. The options must
// be valid and have their defaults filled in. With ModeScan, or if ModeAuto finds that no hooks
// work or that they can deadlock the kernel, w is nil and whyScan says why the caller must scan.
// Errors include ErrInUse, ErrPermission and ErrUnsupported.
func (h *Host) Watch(shapes []bpfmap.Shape, options bpfmap.Options) (w *Watch, whyScan bpfmap.Reason, err error) {
	var p *pins
	if options.Pins != "" {
		p, err = openPins(options.Pins)
		if err != nil {
			return nil, whyScan, err
		}
	}
	w, whyScan, err = h.watch(shapes, p, options)
	if p != nil && err != nil {
		err = errors.Join(err, p.Close())
	}
	return w, whyScan, err
}

// WatchRecords attaches no hooks, and reads the ring of a program that records its own writes to
// one map. The collection c includes bpf/capture.bpf.c and uses slot 0. The Watch owns c.
func (h *Host) WatchRecords(shape bpfmap.Shape, c *ebpf.Collection, options bpfmap.Options) (*Watch, error) {
	own := &capture{mode: bpfmap.ModeFexit, collection: c}
	if err := own.openMaps(); err != nil {
		return nil, err
	}
	grace, err := newGracePeriods()
	if err != nil {
		return nil, errors.Join(err, own.Close())
	}
	w := startWatch(h, own, &capturePlan{shapes: []bpfmap.Shape{shape, selfTestShape()}}, grace, nil, options)
	w.plan = nil // Without a plan, Replace returns ErrUnsupported.
	w.reason.Text = fmt.Sprintf("a program records its own writes to %s, and no others are seen", shape.Target)
	return w, nil
}

// watch tries the capture modes that the options allow, in the order fexit, fentry, scan. On success it
// takes ownership of the pin directory p.
func (h *Host) watch(shapes []bpfmap.Shape, p *pins, options bpfmap.Options) (_ *Watch, whyScan bpfmap.Reason, _ error) {
	switch options.Mode {
	case bpfmap.ModeScan:
		return h.fallBackToScan(bpfmap.Reason{Text: "capture mode scan was asked for"}, p)
	case bpfmap.ModeFexit, bpfmap.ModeFentry:
		w, err := h.watchHooks(options.Mode, shapes, p, options)
		var refused typesRefused
		if errors.As(err, &refused) {
			err = cmp.Or(refused.of(shapes), err)
		}
		hooksFail := errors.Is(err, bpfmap.ErrUnsupported) || errors.Is(err, bpfmap.ErrPermission)
		if hooksFail && !errors.Is(err, errNotPinned) {
			err = fmt.Errorf("%w; to do without hooks, use capture mode scan", err)
		}
		if err != nil {
			return nil, whyScan, fmt.Errorf("capture by %s: %w", options.Mode, err)
		}
		if options.Mode == bpfmap.ModeFentry {
			w.reason.Text = "capture mode fentry was asked for"
		}
		return w, whyScan, nil
	}

	w, fexitErr := h.watchHooks(bpfmap.ModeFexit, shapes, p, options)
	if fexitErr == nil {
		return w, whyScan, nil
	}
	if errors.Is(fexitErr, errNotPinned) {
		return nil, whyScan, fexitErr
	}
	if risk, risky := errors.AsType[deadlockRisk](fexitErr); risky {
		return h.fallBackToScan(bpfmap.Reason{Text: risk.Error()}, p)
	}
	if errors.Is(fexitErr, bpfmap.ErrPermission) { // Both modes need the same privileges.
		return h.fallBackToScan(reasonOf("fexit and fentry", fexitErr), p)
	}
	// fentry usually fails for the same reason as fexit, but some kernels have a bug that affects
	// only fexit.
	w, fentryErr := h.watchHooks(bpfmap.ModeFentry, shapes, p, options)
	if errors.Is(fentryErr, errNotPinned) {
		return nil, whyScan, fentryErr
	}
	if fentryErr == nil {
		w.reason = reasonOf("fexit", fexitErr)
		return w, whyScan, nil
	}
	if fexitErr.Error() == fentryErr.Error() {
		return h.fallBackToScan(reasonOf("fexit and fentry", fexitErr), p)
	}
	return h.fallBackToScan(withLimits(reasonOf("fexit", fexitErr), "by fentry: "+fentryErr.Error()), p)
}

// fallBackToScan returns the results of Host.Watch for a caller that must scan. It ends pinned
// captures, because nobody would read their records.
func (h *Host) fallBackToScan(reason bpfmap.Reason, p *pins) (_ *Watch, whyScan bpfmap.Reason, _ error) {
	if p != nil {
		if err := h.endCaptures(p); err != nil {
			return nil, whyScan, err
		}
		if err := p.Close(); err != nil {
			return nil, whyScan, err
		}
		reason = withLimits(reason, "a scan has nothing to pin, so changes while no agent runs are found late")
	}
	return nil, reason, nil
}

// endCaptures removes the pinned captures. Where that can deadlock the kernel, it leaves their hooks
// attached, and only keeps a later watch from taking their outdated records.
func (h *Host) endCaptures(p *pins) error {
	sets, err := p.sets()
	if err != nil || len(sets) == 0 {
		return err
	}
	if !unpinCanDeadlock(cmp.Or(h.KernelBTF, sys.BTFCache())) {
		return p.remove("")
	}
	h.warn("pinned hooks stay attached, because detaching them in this container can deadlock the kernel; remove the directories capture_* on the host", "directory", p.dir)
	for _, set := range sets {
		if err := p.invalidate(set); err != nil {
			return err
		}
	}
	return nil
}

// watchHooks starts a watch in one mode. A map type that cannot be hooked is an error, unless the
// caller asked for ModeAuto. Only ModeAuto refuses hooks that can deadlock the kernel.
func (h *Host) watchHooks(mode bpfmap.Mode, shapes []bpfmap.Shape, p *pins, options bpfmap.Options) (*Watch, error) {
	plan, err := h.planCapture(mode, shapes, options.RingBytes, p != nil)
	if err != nil {
		return nil, err
	}
	err = checkDeadlock(plan.kernel)
	if err != nil && options.Mode == bpfmap.ModeAuto {
		return nil, err
	}
	if risk, risky := errors.AsType[deadlockRisk](err); risky {
		h.warn(risk.Error() + "; with --capture auto, the agent scans instead")
	}
	if err := sys.SetVariable(plan.spec, captureVarWakeBytes, wakeBytes(options.RingBytes, options.Poll)); err != nil {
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
	return startWatch(h, c, plan, grace, p, options), nil
}

// openCapture takes over the capture that is pinned in p, or starts a new one.
func (h *Host) openCapture(plan *capturePlan, shapes []bpfmap.Shape, p *pins, options bpfmap.Options) (*capture, error) {
	var set string
	if p != nil {
		set = plan.setName(sys.BootID())
		if c, err := h.takeOver(plan, set, p, options); err == nil {
			return c, nil
		}
		// A failed takeover is harmless: the new capture requests a rescan of every map.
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

// begin runs the self-test on a new capture, and then watches each map whose type has working hooks.
func (h *Host) begin(c *capture, shapes []bpfmap.Shape, asked bpfmap.Mode) (err error) {
	if err := c.findSilent(uint32(len(shapes))); err != nil {
		return err
	}
	h.Writer.add(c)
	if err := c.selfTest(uint32(len(shapes))); err != nil {
		return err
	}
	if asked != bpfmap.ModeAuto && len(c.refused) > 0 {
		return typesRefused(c.refused)
	}
	c.firstMisses, err = c.readMisses(hooks())
	if err != nil {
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
func (h *Host) takeOver(plan *capturePlan, set string, p *pins, options bpfmap.Options) (*capture, error) {
	if !p.has(set) {
		return nil, fmt.Errorf("take over the pinned capture %s: %w", set, bpfmap.ErrNotFound)
	}
	c, err := plan.takeOver(p, set)
	if err != nil {
		return nil, err
	}
	shapes := plan.watched()
	if options.Mode != bpfmap.ModeAuto && len(c.refused) > 0 {
		return nil, errors.Join(typesRefused(c.refused), c.Close())
	}
	h.Writer.add(c)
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
