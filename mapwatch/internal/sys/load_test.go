//go:build linux

package sys

import (
	"errors"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// TestCheckHooks: the helpers of a kernel decide whether hooks are refused, and for which reason.
func TestCheckHooks(t *testing.T) {
	lacking := ebpf.ErrNotSupported
	for name, test := range map[string]struct {
		readKernel, read, thisCPU error
		want                      error
		says                      string
	}{
		"Linux 5.10, or a backport":   {},
		"without the legacy helper":   {read: lacking},
		"Linux 5.5 to 5.9":            {thisCPU: lacking, want: bpfmap.ErrUnsupported, says: "a newer kernel"},
		"before Linux 5.5":            {readKernel: lacking, thisCPU: lacking, want: bpfmap.ErrUnsupported, says: "a newer kernel"},
		"without CONFIG_BPF_EVENTS":   {lacking, lacking, lacking, bpfmap.ErrUnsupported, "CONFIG_BPF_EVENTS"},
		"locked down":                 {readKernel: unix.EINVAL, read: lacking, want: bpfmap.ErrPermission, says: "lockdown=integrity"},
		"a process that cannot probe": {readKernel: unix.EPERM, read: unix.EPERM, thisCPU: unix.EPERM},
	} {
		answers := map[asm.BuiltinFunc]error{asm.FnProbeReadKernel: test.readKernel, asm.FnProbeRead: test.read, asm.FnThisCpuPtr: test.thisCPU}
		err := helperProbe(func(helper asm.BuiltinFunc) error { return answers[helper] }).checkHooks()
		if !errors.Is(err, test.want) || err != nil && !strings.Contains(err.Error(), test.says) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
