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

func TestOnlyTheInitialNamespaceMapsAllUsers(t *testing.T) {
	for text, want := range map[string]bool{
		"         0          0 4294967295\n": true,
		"         0          0          1\n": false,
		"0 1000 1\n1 100000 65536\n":         false,
		"":                                   false,
	} {
		if got := mapsAllUsers(text); got != want {
			t.Errorf("%q: got %t", text, got)
		}
	}
}
