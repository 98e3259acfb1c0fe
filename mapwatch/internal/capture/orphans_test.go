//go:build linux

package capture

import (
	"slices"
	"testing"
)

func TestBPFMounts(t *testing.T) {
	const table = `bpf /run tmpfs rw 0 0
bpf /sys/fs/bpf bpf rw,mode=700 0 0
none /run/my\040pins bpf rw 0 0
`
	if got, want := bpfMounts(table), []string{"/sys/fs/bpf", "/run/my pins"}; !slices.Equal(got, want) {
		t.Errorf("mount points are %q, want %q", got, want)
	}
}
