package overdue

import "testing"

// The tests of cmd/mapgossip and node check that the agent still writes these words.
func TestIs(t *testing.T) {
	const late = `level=ERROR msg="the agent hangs, and ends: start it again" error="node is stuck: it has not stopped within 9s: owner.close"`
	for _, test := range []struct {
		code int
		log  string
		want bool
	}{
		{1, late, true},
		{1, "mapgossip: something hangs: still running 10s after the signal to stop\n", true},
		{1, `level=ERROR msg="the agent hangs, and ends: start it again" error="node is stuck: its owner goroutine has made no progress for 30s"`, false},
		{1, "mapgossip: no space left on device\n", false},
		{1, "", false},
		{66, late, false}, // a data race
		{-1, late, false}, // a signal
	} {
		if got := Is(test.code, test.log); got != test.want {
			t.Errorf("Is(%d, %q) is %t", test.code, test.log, got)
		}
	}
}
