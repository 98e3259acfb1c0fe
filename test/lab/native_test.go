package lab

import (
	"strings"
	"testing"
)

func TestHasExitLock(t *testing.T) {
	const others = "0000000000000000 T synchronize_rcu_tasks\n0000000000000000 d tasks_rcu_exit_srcu_stall_timer\n"
	for symbols, want := range map[string]bool{
		others: false,
		others + "0000000000000000 d tasks_rcu_exit_srcu\n": true,
	} {
		if got := hasExitLock(strings.NewReader(symbols)); got != want {
			t.Errorf("got %v for\n%s", got, symbols)
		}
	}
}
