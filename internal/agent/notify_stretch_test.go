package agent

import (
	"testing"
	"time"
)

func TestPollsAreRarerInLargeCluster(t *testing.T) {
	for _, c := range []struct {
		members        int
		onEvent        string
		watchdog, want time.Duration
	}{
		{32, "", 0, notifyInterval},
		{160, "", 0, 10 * notifyInterval},
		{160, "", 20 * time.Second, 5 * time.Second},
		{160, "/bin/true", 0, notifyInterval},
	} {
		s := notifier{watchdog: c.watchdog, relaxed: newEventRunner(c.onEvent, nil, nil).hasNoProgram}
		if got := s.stretch(notifyInterval, c.members); got != c.want {
			t.Errorf("%+v: the pause is %v", c, got)
		}
	}
}
