package upgrade

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestEditBesideRelease checks that today's put, delete and load take effect on all hosts of a mixed
// cluster, whichever agent they ask, and also for entries that the other agent owns.
func TestEditBesideRelease(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	older, newer := agenttest.Release(t, Previous()), agenttest.Program(t)
	for name, programs := range map[string]struct{ operator, owner string }{
		"today's agent":       {newer, older},
		"the release's agent": {older, newer},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, "flows", "acl", counts)
			c.options["flows"] = "idle-timeout: 1m"
			c.options["acl"] = "deletes: newest, expire: 1h"
			operator, owner := c.add("operator"), c.add("owner")
			write := func(key uint32) {
				for _, name := range c.plainMaps() {
					if err := owner.kernel[name].Put(key, uint64(1)); err != nil {
						t.Fatal(err)
					}
				}
			}
			write(1) // The owner's agent finds this element at its start.
			operator.start(programs.operator, operator)
			owner.start(programs.owner, operator)
			operator.wantMembers(2)
			owner.wantMembers(2)
			write(2)
			write(3)

			step := func(want map[uint32]uint64, stdin, verb, mapName string, args ...string) string {
				t.Helper()
				command := exec.Command(newer, verb, mapName, "--http", "unix:"+operator.socket())
				command.Args = append(command.Args, args...)
				command.Stdin = strings.NewReader(stdin)
				out, err := command.CombinedOutput()
				if err != nil {
					t.Fatalf("%s: %v\n%s", command, err, out)
				}
				for _, h := range c.hosts {
					poll.Eventually(t, patience, command.String()+" takes effect on "+h.name, func() error { return h.holds(mapName, want) })
				}
				return string(out)
			}
			const seven = "0700000000000000"
			for _, name := range c.plainMaps() {
				all := map[uint32]uint64{1: 1, 2: 1, 3: 1}
				poll.Eventually(t, patience, "the owner's entries arrive", func() error { return operator.holds(name, all) })
				backup := step(all, "", "dump", name, "-o", "json")
				step(map[uint32]uint64{2: 1, 3: 1}, "", "delete", name, "01000000")
				step(map[uint32]uint64{2: 7, 3: 1}, "", "put", name, "02000000", seven)
				step(map[uint32]uint64{2: 7, 4: 7}, "02000000\n04000000\n", "load", name, "-", "--value", seven, "--replace")
				step(all, backup, "load", name, "-", "--replace")
			}
			wait := "--wait=" + patience.String()
			step(map[uint32]uint64{1: 7}, "", "put", counts, "01000000", seven, "--counters", wait)
			step(map[uint32]uint64{1: 7, 2: 7}, "02000000\n", "load", counts, "-", "--value", seven, "--counters", wait)
		})
	}
}
