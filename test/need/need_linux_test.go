package need

import "testing"

func TestBootedByLab(t *testing.T) {
	for line, want := range map[string]bool{
		"console=ttyS0 quiet lab.name=a lab.addr=10.77.0.1/24\n": true,
		"console=ttyS0 root=/dev/vda\n":                          false,
		"quiet gitlab.name=runner\n":                             false,
		"":                                                       false,
	} {
		if got := bootedByLab(line); got != want {
			t.Errorf("%q: got %t, want %t", line, got, want)
		}
	}
}
