package finding

import (
	"testing"
)

// TestCheckScanReason checks that --check says why a map is scanned and gives the remedy, without
// the chain of wrapped errors.
func TestCheckScanReason(t *testing.T) {
	const hooks = "capture by fexit and fentry: load the capture programs: the kernel answered EPERM "
	for _, test := range []struct{ reason, want string }{
		{"", ""},
		{hooks + "although this process has CAP_BPF and CAP_PERFMON: this host's policy refuses trampolines (seccomp, an LSM); change the policy or use capture mode scan: not permitted",
			"this host's policy refuses trampolines; change the policy (details: --capture fexit)"},
		{hooks + "and this process lacks CAP_BPF; grant what it lacks (or CAP_SYS_ADMIN), or use capture mode scan: not permitted",
			"the kernel answered EPERM and this process lacks CAP_BPF; grant what it lacks (details: --capture fexit)"},
		{"user space can map it (BPF_F_MMAPABLE)", "user space can map it (BPF_F_MMAPABLE)"},
	} {
		if got := BriefCaptureReason(test.reason); got != test.want {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}
