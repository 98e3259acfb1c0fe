package agenttest

import (
	"os"
	"strings"
	"testing"
)

// HooksVariable is the environment variable that labrun -suite sets to 1 in its guest.
const HooksVariable = "MAPGOSSIP_TEST_HOOKS"

// Hooks reports whether this run of the suite asks for hooks. The suite then runs in a guest whose
// clock counts instructions, so a limit on time holds however busy the machine is.
func Hooks() bool { return os.Getenv(HooksVariable) == "1" }

// Capture returns the value of --capture for a suite that otherwise scans on every machine.
func Capture() string {
	if Hooks() {
		return "auto"
	}
	return "scan"
}

// WantHooks fails a test that asks for hooks if an agent's log shows a fallback to scans, with
// which most tests would pass all the same. An agent with --capture scan has not fallen back.
func WantHooks(t testing.TB, log string) {
	t.Helper()
	for line := range strings.Lines(log) {
		if Hooks() && strings.Contains(line, "capture by scan") && !strings.Contains(line, "was asked for") {
			t.Errorf("this run asks for hooks, but an agent fell back to scans: %s", line)
		}
	}
}
