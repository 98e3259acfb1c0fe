//go:build lab

package nat

import (
	"bytes"
	"context"
	"flag"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/stage"
)

var (
	guestKernel   = flag.String("kernel", "6.12", "`series` of the guest's kernel, 6.12 or later")
	guestVariants = flag.String("variants", "", "run only the variants that match this `regexp`")
)

// TestNATInGuest runs TestNAT in a guest, where the agents must capture by fexit.
//
// The guest's clocks count instructions, and skip the time in which it is idle. So the NAT keeps its
// timeouts however slow the emulation is, and waits cost nothing. The variants take turns: together,
// they would share the instructions of one CPU, and each change would run the hooks of all agents.
func TestNATInGuest(t *testing.T) {
	ctx := t.Context()
	if end, limited := t.Deadline(); limited { // end in time to stop the guest
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, end.Add(-10*time.Second))
		defer cancel()
	}
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const module = "github.com/mapgossip/mapgossip"
	agent, tests := filepath.Join(t.TempDir(), "mapgossip"), filepath.Join(t.TempDir(), "nat.test")
	check(lab.Build(ctx, agent, module+"/cmd/mapgossip"))
	check(lab.Build(ctx, tests, module+"/test/e2e/nat", "test", "-tags", "e2e"))

	t.Setenv("MAPGOSSIP_LAB", string(lab.Guests))
	programs := []string{"ip", "nsenter", "unshare"}
	check(lab.Install(ctx, t.Output(), programs...))
	l, err := lab.New(ctx, lab.Config{
		Hosts:    []lab.HostConfig{{Name: "guest", Kernel: *guestKernel, ByInstructions: true}},
		Files:    map[string]string{"/lab/mapgossip": agent, "/lab/nat.test": tests},
		Programs: programs, Progress: t.Output(),
	})
	check(err)
	defer func() { check(l.Close()) }()

	var out bytes.Buffer
	c := l.Host("guest").Command(ctx, "nat.test", "-test.v", "-test.run=^TestNAT$/"+*guestVariants, "-capture=fexit", "-serial")
	c.Env = []string{"MAPGOSSIP_NO_SKIP=1", stage.Programs + "=/lab"}
	c.Stdout = io.MultiWriter(&out, t.Output())
	c.Stderr = c.Stdout
	check(c.Run())
	if !strings.Contains(out.String(), "--- PASS: TestNAT/") || strings.Contains(out.String(), "--- SKIP") {
		t.Error("the guest ran no variant, or skipped one")
	}
}
