// Package need lets tests say what they need from the machine. If it is
// missing, the test is skipped with the reason. If the environment variable
// MAPGOSSIP_NO_SKIP is 1, the test fails instead.
//
// Only "not permitted" and "not supported" count as missing. Any other error of
// the kernel is a fault and fails the test.
//
// go test prints skipped tests and their reasons only with -v:
//
//	go test -short -v ./... | grep -B1 -e '--- SKIP'
package need

import (
	"errors"
	"os"
	"testing"
)

// Skip ends the test for that reason.
func Skip(t testing.TB, reason string) {
	t.Helper()
	if os.Getenv("MAPGOSSIP_NO_SKIP") == "1" {
		t.Fatalf("this machine lacks something, and MAPGOSSIP_NO_SKIP=1 forbids to skip: %s", reason)
	}
	t.Skip(reason)
}

// Long marks a test with many members, entries, seeds or virtual hours. The flag
// -short skips the test, whatever MAPGOSSIP_NO_SKIP says. The call must be the
// first line of a top-level test, because 'make test-large' finds its tests so.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes long: run it without -short")
	}
}

// Root needs user ID 0.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Skip(t, "needs root")
	}
}

// missing reports whether an error means that this machine does not offer
// something.
func missing(err error) bool {
	return errors.Is(err, os.ErrPermission) || errors.Is(err, errors.ErrUnsupported)
}
