//go:build linux

package sys

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// TestPinRefusedByAppArmor: the default profile of containers forbids new files below /sys.
func TestPinRefusedByAppArmor(t *testing.T) {
	profile := enforcedProfile("cri-containerd.apparmor.d (enforce)\n")
	err := explainPinsUnder(profile, &fs.PathError{Op: "mkdir", Path: "/sys/fs/bpf/mapgossip", Err: fs.ErrPermission})
	if !errors.Is(err, bpfmap.ErrPermission) || !strings.Contains(err.Error(), "AppArmor profile cri-containerd.apparmor.d") || strings.Contains(err.Error(), "owner") {
		t.Error(err)
	}
	for _, current := range []string{"", "unconfined\n", "docker-default (complain)\n", "system_u:system_r:container_t:s0"} {
		if profile := enforcedProfile(current); profile != "" {
			t.Errorf("%q means profile %q", current, profile)
		}
	}
}
