//go:build e2e

package nat

import (
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/mapgossip/mapgossip/test/poll"
)

// stopAgent ends the agent as an operator does.
func (g *gateway) stopAgent() {
	g.Agent.Send(g.t, syscall.SIGTERM)
	g.Agent.WantExit(g.t, 0)
}

func (g *gateway) waitUntilInSync() {
	poll.Eventually(g.t, patience, "the agent on "+g.Name+" is in sync with the other one", func() error {
		out, err := g.Try("members")
		other := map[string]string{"a": "b ", "b": "a "}[g.Name]
		for line := range strings.Lines(out) {
			if strings.HasPrefix(line, other) && strings.Contains(line, " yes ") {
				return nil
			}
		}
		return errors.New(fmt.Sprint(out, err))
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
	err := g.Agent.Get("/debug/maps", &answer)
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
	poll.Eventually(g.t, patience, "the agent on "+g.Name+" has scanned three times", func() error {
		maps, err := g.maps()
		scans := maps["connections"].Counters.Scans
		if err == nil && first < 0 {
			first = scans
		}
		return poll.Want(err == nil && scans >= first+3, fmt.Sprint(maps, err))
	})
}
