//go:build linux

package mapwatch

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/internal/selinux"
)

// explainSELinux explains an error of bpf(2) that SELinux caused, and returns nil for any other. The verifier
// answers EACCES, too, but writes a log.
func explainSELinux(err error) error {
	if verifier := (*ebpf.VerifierError)(nil); errors.As(err, &verifier) && len(verifier.Log) > 0 {
		return nil
	}
	return notPermitted(selinux.Denial(err))
}

// notPermitted wraps ErrPermission around a denial, which may be nil.
func notPermitted(denial error) error {
	if denial == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrPermission, denial)
}
