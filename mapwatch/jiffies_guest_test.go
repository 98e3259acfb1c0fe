//go:build guest

package mapwatch

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/caps"
)

func TestReadJiffies(t *testing.T) {
	var j Jiffies
	must(t, caps.With(t, func() (err error) { j, err = ReadJiffies(); return err }, append(caps.OfOlderKernels(t), unix.CAP_BPF)...))
	if j.Hz != 250 { // Debian's kernels
		t.Errorf("%+v", j)
	}
}
