//go:build e2e

package e2e

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

const countsAgent = `join: [alpha]
cluster: %s
sync-interval: 1s
maps:
  - target: /sys/fs/bpf/counts
    fields:
      value[0:8]: count
      value[8:12]: count
`

// TestCounts: on three hosts, programs add ten million times to a few counters, on all CPUs, while
// agents are killed. Then each host has the exact sum.
func TestCounts(t *testing.T) {
	const keys, threads, adds, rounds = 4, 2, 70_000, 6
	const pin = "/sys/fs/bpf/counts"
	var agents [3]*agent
	for i, h := range shared.hosts {
		disk(t, h, "32m")
		do(t, h, "labmap create %s 4 16 64", pin)
		t.Cleanup(func() {
			if _, err := h.Do(context.Background(), "labmap", "remove", pin); err != nil {
				t.Error(err)
			}
		})
		write(t, h, "/lab/counts.yaml", fmt.Sprintf(countsAgent, clusterName(t)))
		agents[i] = startAgent(t, h, "--config /lab/counts.yaml --state-dir "+stateDir)
	}
	for _, a := range agents {
		a.WaitReady(t)
	}
	for key := range keys {
		do(t, shared.hosts[0], "labmap put %s %02x000000 %032x", pin, key, 0)
	}
	for _, h := range shared.hosts {
		do(t, h, "labmap await %s %d 10m", pin, keys)
	}
	kills := 0
	for round := range rounds {
		done := make(chan struct{})
		go func() {
			defer close(done)
			commands := make(map[*lab.Host]string)
			for _, h := range shared.hosts {
				commands[h] = fmt.Sprintf("labmap count %s %d %d %d", pin, keys, threads, adds)
			}
			together(t, commands)
		}()
		victim := round % len(agents)
		for counting := true; counting; {
			agents[victim].kill(t)
			kills++
			agents[victim] = startAgent(t, shared.hosts[victim], "--config /lab/counts.yaml --state-dir "+stateDir)
			agents[victim].WaitReady(t)
			select {
			case <-done:
				counting = false
			default:
			}
		}
		if t.Failed() {
			t.FailNow()
		}
	}
	total := uint64(len(agents) * threads * adds * rounds)
	want := fmt.Sprintf("%x", counterBytes(total))
	t.Logf("%d additions to each of %d elements, while agents were killed %d times", total, keys, kills)
	poll.Eventually(t, timeLeft(t), "the exact sum everywhere", func() error {
		var wrong []string
		for _, h := range shared.hosts {
			for line := range strings.Lines(do(t, h, "labmap dump %s", pin)) {
				if !strings.Contains(line, want) {
					wrong = append(wrong, h.Name()+": "+strings.TrimSpace(line))
				}
			}
		}
		return poll.Want(len(wrong) == 0, "want "+want+":\n"+strings.Join(wrong, "\n"))
	})
	for _, a := range agents {
		if s := a.state(t); s.Entries != keys {
			t.Errorf("%s has %d entries, want %d", a.host.Name(), s.Entries, keys)
		}
		if out := do(t, a.host, "mapgossip dump counts -o json"); strings.Count(out, `"value":"`+want+`"`) != keys {
			t.Errorf("dump on %s does not show each element with its sum %s:\n%s", a.host.Name(), want, out)
		}
	}
}

// counterBytes returns a value after so many additions of labmap count.
func counterBytes(additions uint64) []byte {
	value := binary.LittleEndian.AppendUint64(nil, additions)
	value = binary.LittleEndian.AppendUint32(value, uint32(1500*additions))
	return append(value, 0, 0, 0, 0)
}
