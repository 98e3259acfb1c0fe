//go:build linux

package sys

import (
	"slices"
	"testing"
)

func TestLackingCapabilities(t *testing.T) {
	const admin, bpf, perfmon = uint64(1) << 21, uint64(1) << 39, uint64(1) << 38
	for _, test := range []struct {
		effective uint64
		want      []string
	}{
		{admin, nil},
		{bpf | perfmon, nil},
		{bpf, []string{"CAP_PERFMON"}},
		{perfmon, []string{"CAP_BPF"}},
		{0, []string{"CAP_BPF", "CAP_PERFMON"}},
	} {
		if got := lackingCapabilities(test.effective); !slices.Equal(got, test.want) {
			t.Errorf("%#x: %v, want %v", test.effective, got, test.want)
		}
	}
}
