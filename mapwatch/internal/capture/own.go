//go:build linux

package capture

import (
	"path/filepath"

	"github.com/cilium/ebpf"
)

// Objects returns the functions that parse the object files of this package.
func Objects() []func() (*ebpf.CollectionSpec, error) {
	return []func() (*ebpf.CollectionSpec, error){loadCapture, loadInflight}
}

// IsPin reports whether a path belongs to a pinned capture.
func IsPin(path string) bool { return setPattern().MatchString(filepath.Base(filepath.Dir(path))) }
