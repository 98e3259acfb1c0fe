//go:build linux

package capture

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/bpfmap"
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
		{[]string{"CAP_BPF", "CAP_PERFMON"}, nil, "lacks CAP_BPF and CAP_PERFMON;"},
		{[]string{"CAP_PERFMON"}, nil, "lacks CAP_PERFMON;"},
		{nil, unix.EFAULT, "CAP_BPF and CAP_PERFMON are needed"},
	} {
		err := explainEPERM("load", test.missing, test.capErr)
		if !errors.Is(err, bpfmap.ErrPermission) || !strings.Contains(err.Error(), test.says) {
			t.Errorf("%v, %v: %v", test.missing, test.capErr, err)
		}
	}
}
