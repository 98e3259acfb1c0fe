package node_test

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestPanicInTurn checks that a panic on the event loop ends the process and prints its text. The
// test runs itself as a child process.
func TestPanicInTurn(t *testing.T) {
	const child, text = "MAPGOSSIP_TEST_PANIC", "a fault in a turn"
	if os.Getenv(child) != "" {
		synctest.Test(t, func(t *testing.T) {
			n := nodetest.New(t, 1, nodetest.LAN).Add()
			nodetest.Pass(5 * time.Second)
			_ = n.Call(context.Background(), func() { panic(text) })
		})
		return
	}
	c := exec.Command(os.Args[0], "-test.run=^TestPanicInTurn$", "-test.timeout=1m")
	c.Env = append(os.Environ(), child+"=1", "MAPGOSSIP_SEED=") // with a seed, the child first prints that
	out, _ := c.CombinedOutput()
	if first, _, _ := strings.Cut(string(out), "\n"); !strings.HasPrefix(first, "panic: "+text) {
		t.Errorf("the process ended with %q, want the panic", first)
	}
}

// TestKillWhileBehind checks that a lagging event loop does not write another member's older entry
// over a newer local write. After a kill, nothing would be left of that write.
func TestKillWhileBehind(t *testing.T) {
	need.Long(t)
	for range 20 { // a busy event loop picks its next event at random
		synctest.Test(t, killWhileBehind)
	}
}

func killWhileBehind(t *testing.T) {
	const keys = 20
	r := nodetest.New(t, 1, nodetest.LAN)
	a, b := r.Add(), r.PrepareHost(1)
	kernel := &moody{Kernel: b.Kernel}
	b.Config.Kernel = kernel
	b.Up()
	nodetest.Pass(5300 * time.Millisecond) // nothing else is due until the next second
	kernel.written.Store(int64(time.Second))
	go func() { _ = b.Call(t.Context(), func() { time.Sleep(300 * time.Millisecond) }) }() // synctest's clock
	nodetest.Pass(time.Millisecond)
	for key := range keys {
		a.Write(t, key, 1)
	}
	for key := range keys {
		nodetest.Pass(10 * time.Millisecond) // a batch for each
		b.Write(t, key, 2)
	}
	nodetest.Pass(500 * time.Millisecond)
	b.Down(true)
	kernel.written.Store(0)
	b.Up()
	r.Converge(t, time.Minute)
	for key := range keys {
		if value := a.Map.Content()[string(nodetest.Number(key))]; value != string(nodetest.Number(2)) {
			t.Fatalf("key %d is %x, want the later write, 2", key, value)
		}
	}
}
