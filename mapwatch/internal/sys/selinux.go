//go:build linux

package sys

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/internal/sys/selinux"
)

// ExplainSELinux explains an error of bpf(2) that SELinux caused, and returns nil for any other.
// The verifier answers EACCES, too, but writes a log.
func ExplainSELinux(err error) error {
	if verifier := (*ebpf.VerifierError)(nil); errors.As(err, &verifier) && len(verifier.Log) > 0 {
		return nil
	}
	return NotPermitted(selinux.Denial(err))
}

// NotPermitted wraps ErrPermission around a denial, which may be nil.
func NotPermitted(denial error) error {
	if denial == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", bpfmap.ErrPermission, denial)
}
