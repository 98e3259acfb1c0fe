//go:build e2e

package nat

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/poll"
)

// configure writes the agent's configuration. In maps, PINS stands for the directory of the NAT's maps.
func (g *gateway) configure(program, maps string) {
	t := g.t
	folder, err := os.MkdirTemp("", "mapgossip-nat-") // t.TempDir is too long for the path of a socket
	must(t, err)
	g.program, g.folder = program, folder
	t.Cleanup(func() { os.RemoveAll(folder) })
	text := fmt.Sprintf("node: %s\nbind: 10.3.0.%d\njoin: [10.3.0.%d]\nstate-dir: %[4]s/state\nhttp: unix:%[4]s/http\nmaps:%s",
		g.name, g.number, 3-g.number, folder, strings.ReplaceAll(maps, "PINS", g.pins))
	must(t, os.WriteFile(filepath.Join(folder, "agent.yaml"), []byte(text), 0o600))
}

func (g *gateway) startAgent() {
	agent := exec.Command("unshare", "--time", fmt.Sprintf("--monotonic=%.0f", g.uptime.Seconds()),
		"nsenter", "--time=/proc/self/ns/time_for_children", "--net="+g.path,
		g.program, "agent", "--config", filepath.Join(g.folder, "agent.yaml"), "--keyring", agenttest.Keyring(g.t))
	g.agent = agenttest.Start(g.t, agenttest.Config{Name: g.name, Command: agenttest.Local(agent), HTTP: g.http(), Patience: patience})
}

func (g *gateway) http() string { return "unix:" + g.folder + "/http" }

// stopAgent ends the agent as an operator does.
func (g *gateway) stopAgent() {
	g.agent.Send(g.t, syscall.SIGTERM)
	g.agent.WantExit(g.t, 0)
}

func (g *gateway) waitUntilInSync() {
	poll.Eventually(g.t, patience, "the agent on "+g.name+" is in sync with the other one", func() error {
		out, err := exec.Command(g.program, "members", "--http", g.http()).CombinedOutput()
		other := map[string]string{"a": "b ", "b": "a "}[g.name]
		for line := range strings.Lines(string(out)) {
			if strings.HasPrefix(line, other) && strings.Contains(line, " yes ") {
				return nil
			}
		}
		return errors.New(fmt.Sprint(string(out), err))
	})
}

// mapState is what the agent says of one map.
type mapState struct {
	Name     string
	Entries  int
	Capture  string
	Reason   string `json:"capture_reason"`
	Counters struct{ Scans, Captured int }
}

// maps asks the agent for its maps, by name.
func (g *gateway) maps() (map[string]mapState, error) {
	var answer struct{ Maps []mapState }
	err := g.agent.Get("/debug/maps", &answer)
	byName := make(map[string]mapState)
	for _, m := range answer.Maps {
		byName[m.Name] = m
	}
	return byName, err
}

// catchUp waits for some seconds of the agent's own work. It takes that long for a port of the other
// host to leave the queue, unless the port comes next there.
func (g *gateway) catchUp() {
	g.t.Helper()
	first := -1
	poll.Eventually(g.t, patience, "the agent on "+g.name+" has scanned three times", func() error {
		maps, err := g.maps()
		scans := maps["connections"].Counters.Scans
		if err == nil && first < 0 {
			first = scans
		}
		return poll.Want(err == nil && scans >= first+3, fmt.Sprint(maps, err))
	})
}
