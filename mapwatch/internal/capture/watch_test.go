//go:build linux

package capture

import (
	"errors"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestWatchReleasesKernelTypes checks that a running Watch does not keep the kernel's types, which take
// megabytes. The capture has no programs, so the test also runs on a host that refuses trampolines.
func TestWatchReleasesKernelTypes(t *testing.T) {
	need.Root(t)
	need.BPF(t)
	h := &Host{KernelBTF: btf.NewCache()}
	plan, err := h.planCapture(bpfmap.ModeFexit, []bpfmap.Shape{selfTestShape()}, 1<<20, false)
	if errors.Is(err, bpfmap.ErrUnsupported) {
		need.Skip(t, err.Error())
	} else if err != nil {
		t.Fatal(err)
	}
	kernel := weak.Make(plan.kernel)
	h.KernelBTF, plan.spec.Programs = nil, nil
	c := &capture{mode: plan.mode}
	if err := c.load(plan.spec, plan.variables, ebpf.CollectionOptions{}, plan.shapes, plan.ringBytes); err != nil {
		t.Fatal(err)
	}
	grace, err := newGracePeriods()
	if err != nil {
		t.Fatal(errors.Join(err, c.Close()))
	}
	w := startWatch(h, c, plan, grace, nil, bpfmap.Options{Queue: 1, Poll: time.Millisecond})
	defer w.Close()
	if runtime.GC(); kernel.Value() != nil {
		t.Error("the watch keeps the kernel's types")
	}
}
