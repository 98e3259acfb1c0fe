package agent

import (
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestDescribeCapture(t *testing.T) {
	refused := mapwatch.Reason{Text: "load: no trampolines; use another kernel", Cause: "no trampolines", Remedy: "use another kernel"}
	for _, test := range []struct {
		mode   mapwatch.Mode
		reason mapwatch.Reason
		want   string
	}{
		{mapwatch.ModeFexit, mapwatch.Reason{}, "fexit"},
		{mapwatch.ModeScan, refused, "scan, because no trampolines; use another kernel (details: --capture fexit)"},
		{mapwatch.ModeFentry, refused, "fentry, because " + refused.Text},
		{mapwatch.ModeScan, mapwatch.Reason{Text: "load: no trampolines", Cause: "no trampolines"}, "scan, because load: no trampolines"},
	} {
		if got := describeCapture(test.mode, test.reason); got != test.want {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}
}
