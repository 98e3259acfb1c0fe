package node

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestPanicInTurn: a panic on the owner goroutine ends the process, with its text. The test starts
// itself again for that.
func TestPanicInTurn(t *testing.T) {
	const child, text = "MAPGOSSIP_TEST_PANIC", "a fault in a turn"
	if os.Getenv(child) != "" {
		synctest.Test(t, func(t *testing.T) {
			n := newRig(t, 1, lan).add()
			pass(5 * time.Second)
			_ = n.call(context.Background(), func() { panic(text) })
		})
		return
	}
	c := exec.Command(os.Args[0], "-test.run=^TestPanicInTurn$", "-test.timeout=1m")
	c.Env = append(os.Environ(), child+"=1")
	out, _ := c.CombinedOutput()
	if first, _, _ := strings.Cut(string(out), "\n"); !strings.HasPrefix(first, "panic: "+text) {
		t.Errorf("the process ended with %q, want the panic", first)
	}
}
