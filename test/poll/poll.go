// Package poll waits in real time for a condition. It imports nothing of the product, so that the
// tests inside any package can use it.
package poll

import (
	"errors"
	"testing"
	"time"
)

// Eventually calls check until it returns nil. It ends the test with check's last error once limit
// has passed, or if another goroutine fails the test during the wait.
//
// The pauses grow with the wait, because each check takes CPU time from the hosts that it waits for.
func Eventually(t testing.TB, limit time.Duration, what string, check func() error) {
	t.Helper()
	began, hadFailed := time.Now(), t.Failed()
	for err := check(); err != nil; err = check() {
		waited := time.Since(began)
		if waited >= limit || t.Failed() && !hadFailed {
			t.Fatalf("%s: still not after %v: %v", what, waited.Round(time.Millisecond), err)
		}
		time.Sleep(min(max(waited/16, 20*time.Millisecond), time.Second))
	}
}

// Want returns nil if a condition holds, and otherwise an error that describes the present state.
func Want(holds bool, state string) error {
	if holds {
		return nil
	}
	return errors.New(state)
}
