//go:build linux

package capture

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

func TestExplainRefusal(t *testing.T) {
	for _, test := range []struct {
		err  error
		want error
		says string
	}{
		{fmt.Errorf("program update_fexit: load program: %w", unix.EPERM), bpfmap.ErrPermission, "EPERM"},
		{fmt.Errorf("load program: %w", &ebpf.VerifierError{Cause: unix.EACCES}), bpfmap.ErrUnsupported, "verifier refused"},
		{fmt.Errorf("load program: %w", &ebpf.VerifierError{Cause: unix.ENOENT, Log: []string{"The address of function htab_map_update_elem cannot be found"}}),
			bpfmap.ErrUnsupported, "CONFIG_LTO_CLANG"},
		{fmt.Errorf("attach: %w", unix.ENOENT), bpfmap.ErrUnsupported, "CONFIG_LTO_CLANG"},
		{fmt.Errorf("attach: %w", unix.EBUSY), bpfmap.ErrUnsupported, "other tools"},
		{fmt.Errorf("attach: %w", unix.E2BIG), bpfmap.ErrUnsupported, "other tools"},
		{fmt.Errorf("create map: %w", unix.ENOMEM), bpfmap.ErrUnsupported, "smaller ring"},
		{fmt.Errorf("attach: %w", unix.Errno(524)), bpfmap.ErrUnsupported, "has no trampolines"},
	} {
		err := explainRefusal("do something", test.err)
		if !errors.Is(err, test.want) || !strings.Contains(err.Error(), test.says) || !strings.HasPrefix(err.Error(), "do something: ") {
			t.Errorf("%v: %v", test.err, err)
		}
		if strings.Contains(err.Error(), "MEMLOCK") {
			t.Errorf("%v: names RLIMIT_MEMLOCK", err)
		}
	}
}

// TestExplainRefusalOnArm64: an old kernel refuses the programs for a reason of
// its own, Linux 6.1 because it does not find a variable. That is not what keeps
// hooks out.
func TestExplainRefusalOnArm64(t *testing.T) {
	verifier := fmt.Errorf("load program: %w", &ebpf.VerifierError{Cause: unix.ENOENT})
	for _, test := range []struct {
		arch    string
		version uint32
		err     error
		says    string
	}{
		{"arm64", 6<<16 | 1<<8 | 176, verifier, "no trampolines for BPF programs, which arm64 has since Linux 6.4"},
		{"arm64", 6<<16 | 3<<8, fmt.Errorf("attach: %w", unix.Errno(524)), "since Linux 6.4"},
		{"arm64", 5<<16 | 10<<8, unix.EPERM, "EPERM"},
		{"arm64", 5<<16 | 14<<8, unix.EBUSY, "other tools hold it"}, // with backports
		{"arm64", 5<<16 | 14<<8, unix.ENOMEM, "no memory"},
		{"arm64", 6<<16 | 4<<8, verifier, "verifier refused"},
		{"amd64", 6<<16 | 1<<8, verifier, "verifier refused"},
	} {
		if err := explainRefusalOn(test.arch, test.version, "load", test.err); !strings.Contains(err.Error(), test.says) {
			t.Errorf("%s, version %#x, %v: %v", test.arch, test.version, test.err, err)
		}
	}
}

func TestExplainEPERM(t *testing.T) {
	for _, test := range []struct {
		missing []string
		capErr  error
		says    string
	}{
		{nil, nil, "this host's policy refuses trampolines"},
		{[]string{"CAP_BPF", "CAP_PERFMON"}, nil, "lacks CAP_BPF and CAP_PERFMON ("},
		{[]string{"CAP_PERFMON"}, nil, "lacks CAP_PERFMON ("},
		{nil, unix.EFAULT, "CAP_BPF and CAP_PERFMON are needed"},
	} {
		err := explainEPERM("load", test.missing, test.capErr)
		if !errors.Is(err, bpfmap.ErrPermission) || !strings.Contains(err.Error(), test.says) {
			t.Errorf("%v, %v: %v", test.missing, test.capErr, err)
		}
	}
}

// TestReasonOf checks that a Reason has the cause and the remedy apart, and advises no scans.
func TestReasonOf(t *testing.T) {
	refused := typesRefused{bpfmap.TypeHash: explainEPERM("load", nil, nil), bpfmap.TypeLPMTrie: errSilent()}
	got := reasonOf("fexit", refused)
	want := bpfmap.Reason{Text: "capture by fexit: " + refused.Error(), Cause: "this host's policy refuses trampolines", Remedy: "change the policy"}
	if got != want || strings.Contains(got.Text, "mode scan") {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got := reasonOf("fexit", unix.EIO); got != (bpfmap.Reason{Text: "capture by fexit: input/output error"}) {
		t.Errorf("an error without a known cause: %+v", got)
	}
}

func TestWithLimits(t *testing.T) {
	for _, test := range []struct {
		reason bpfmap.Reason
		limits []string
		want   bpfmap.Reason
	}{
		{},
		{limits: []string{"a"}, want: bpfmap.Reason{Text: "a"}},
		{limits: []string{"a", "b", "c"}, want: bpfmap.Reason{Text: "a; b; c", Cause: "a"}},
		{bpfmap.Reason{Text: "load: a", Cause: "a"}, []string{"b"}, bpfmap.Reason{Text: "load: a; b", Cause: "a"}},
	} {
		if got := withLimits(test.reason, test.limits...); got != test.want {
			t.Errorf("%+v with %q: got %+v, want %+v", test.reason, test.limits, got, test.want)
		}
	}
}
