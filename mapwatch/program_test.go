//go:build linux

package mapwatch

import "testing"

// TestIsNamed: the kernel keeps 15 bytes of a name. With types, the whole one is known, and bpftool
// prints that.
func TestIsNamed(t *testing.T) {
	const whole, cut = "upf_ip_entrypoint_func", "upf_ip_entrypoi"
	for _, c := range []struct {
		name, asked string
		want        bool
	}{
		{whole, whole, true}, {whole, cut, true}, {cut, whole, true}, {cut, cut, true},
		{whole, "upf_ip_entrypoint_other", false}, {whole, "upf_ip", false}, {"upf_ip", whole, false},
	} {
		if got := isNamed(c.name, c.asked); got != c.want {
			t.Errorf("program %s, asked for %s: %v", c.name, c.asked, got)
		}
	}
}
