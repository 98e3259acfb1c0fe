//go:build e2e

package gossip

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

// simulatedSize returns 1,000, or the number in MAPGOSSIP_SIMULATE.
func simulatedSize(t *testing.T) int {
	text := os.Getenv("MAPGOSSIP_SIMULATE")
	if text == "" {
		return 1000
	}
	size, err := strconv.Atoi(text)
	if err != nil || size <= 100 {
		t.Fatalf("MAPGOSSIP_SIMULATE=%s is no number above 100", text)
	}
	return size
}

func TestCostAmongThousandMembers(t *testing.T) { compareCosts(t, 100, simulatedSize(t)) }

// writeWithoutRumors changes one key each second, and updates the map's progress as a Node does. No
// two digests are ever equal, as under heavy writes, but nearly all traffic is protocol overhead.
func writeWithoutRumors(m *agent) {
	m.replica.mu.Lock()
	defer m.replica.mu.Unlock()
	if m.mute {
		return
	}
	m.mute = true
	m.life.launch(func() {
		for ; m.life.ctx.Err() == nil; time.Sleep(time.Second) {
			m.fill("flows", 1, 0)
			now, step := time.Now().UnixNano(), m.MarkStep()
			heard, _ := m.Taking("flows")
			for node, at := range heard {
				heard[node] = now - (m.cfg.Boot() - bootOffset - at)
			}
			_ = m.Read(m.life.ctx, "flows", func(s *crdt.Store) {
				s.Progress().SetStep(step)
				s.Progress().Update(m.node, now, now-int64(5*time.Second), heard, 24*time.Hour, false)
			})
		}
	})
}

// While all members write, a member's protocol overhead among 1,000 members is at most twice that
// among 100. All members soon notice a member whose entries stay different.
func TestUpkeepAmongThousandWriters(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		const settle, notice = 90 * time.Second, 2 * time.Minute
		dials := dialLog{pairs: make(map[[2]string]bool)}
		measure := func(size int) (messages, bytes float64) {
			w.growTo(size, dials.attach)
			for _, m := range w.members {
				writeWithoutRumors(m)
			}
			time.Sleep(settle)
			// Members that joined together renew their summaries in waves, so a mean needs a whole period.
			watch := max(30*time.Second, w.members[0].relay.topology.Load().proofAge/renewalsPerProof)
			messagesBefore, bytesBefore := w.sent()
			time.Sleep(watch)
			messages, bytes = w.sent()
			memberSeconds := float64(size) * watch.Seconds()
			messages, bytes = (messages-messagesBefore)/memberSeconds, (bytes-bytesBefore)/memberSeconds
			t.Logf("a writing member among %d sends %.1f messages and %.0f bytes a second", size, messages, bytes)
			staysInSync(t, time.Second, w.members)
			return messages, bytes
		}
		fewMessages, fewBytes := measure(100)
		if messages, bytes := measure(simulatedSize(t)); messages > 2*fewMessages || bytes > 2*fewBytes {
			t.Error("the upkeep of a member has more than doubled")
		}

		far, began := w.members[20], time.Now()
		far.replica.mu.Lock()
		far.failing = fmt.Errorf("refused")
		far.replica.mu.Unlock()
		for _, m := range w.members {
			for !slices.ContainsFunc(m.Members(), func(o Member) bool { return len(o.Differ) > 0 && (o.Node == far.node || m == far) }) {
				if time.Sleep(time.Second); time.Since(began) > notice {
					t.Fatalf("%s has not noticed the difference after %v", m.node, notice)
				}
			}
		}
		t.Logf("all members report the difference after %v", time.Since(began))
	})
}
