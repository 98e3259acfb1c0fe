//go:build linux

package mapwatch

import "github.com/cilium/ebpf"

// WatchRecords is Watch for a map whose writes no hook needs to see: the program that makes them
// records them itself. Its object c includes bpf/capture.bpf.c, and m has slot 0. For benchmarks, and
// for tests on hosts that refuse trampolines, see package test/drive. The Watch owns c.
func (h *Host) WatchRecords(m Map, c *ebpf.Collection, options Options) (Watch, error) {
	options, err := withDefaults(options)
	if err != nil {
		return nil, err
	}
	shapes, err := h.watchShapes([]Map{m})
	if err != nil {
		return nil, err
	}
	w, err := h.capture.WatchRecords(shapes[0], c, options)
	if err != nil {
		return nil, err
	}
	return &hookWatch{w, h}, nil
}
