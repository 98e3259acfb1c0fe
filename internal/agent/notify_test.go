package agent

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// manager is a service manager that records the messages it gets.
type manager struct {
	mu   sync.Mutex
	told []string
	err  error
}

func (m *manager) send(state string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.told = append(m.told, strings.ReplaceAll(state, "\n", " | "))
	return m.err
}

// take returns the messages since the last call.
func (m *manager) take() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	told := m.told
	m.told = nil
	return told
}

// moodyNode is a fake node that either answers a poll, or blocks until the caller gives up.
type moodyNode struct {
	mu     sync.Mutex
	silent bool
	status node.Status
}

func (n *moodyNode) poll(ctx context.Context) (node.Status, error) {
	n.mu.Lock()
	silent, status := n.silent, n.status
	n.mu.Unlock()
	if silent {
		<-ctx.Done()
		return node.Status{}, ctx.Err()
	}
	return status, nil
}

func (n *moodyNode) be(silent bool, status node.Status) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.silent, n.status = silent, status
}

func TestSupervisor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &manager{}
		s := &notifier{send: m.send, watchdog: 8 * time.Second, board: finding.NewBoard(slog.New(slog.DiscardHandler))}
		want := func(what string, after time.Duration, told ...string) {
			t.Helper()
			time.Sleep(after) // The time is virtual (synctest).
			synctest.Wait()
			if got := m.take(); !slices.Equal(got, told) {
				t.Errorf("%s: told %q, want %q", what, got, told)
			}
		}
		filling := node.Status{Healthy: true, NotReady: []string{"seed lb-1 does not\nresolve"}}
		n := &moodyNode{silent: true}
		ctx, cancel := context.WithCancel(t.Context())
		end := s.watch(ctx, n.poll)
		s.reloading(func() {})
		want("nobody answers", 7*time.Second)
		n.be(false, filling)
		want("answers, its seed is away", 2*time.Second, "READY=1 | STATUS=not ready: seed lb-1 does not resolve | WATCHDOG=1")
		well := fake.Well()
		n.be(false, well)
		want("is in sync", 2*time.Second, "STATUS=in sync, with 1 other member | WATCHDOG=1")
		want("still", 4*time.Second, "WATCHDOG=1", "WATCHDOG=1")
		n.be(true, well)
		want("its owner hangs", time.Minute)
		n.be(false, well)
		want("answers again", 5*time.Second, "WATCHDOG=1", "WATCHDOG=1")
		s.reloading(func() { _ = m.send("keyring") })
		told := m.take()
		if len(told) != 3 || !strings.HasPrefix(told[0], "RELOADING=1 | MONOTONIC_USEC=") || told[1] != "keyring" || told[2] != "READY=1" {
			t.Errorf("reload: told %q", told)
		}
		cancel()
		want("stops", 0, "STOPPING=1 | STATUS=leaving the cluster")
		want("hands over", 4*time.Second, "WATCHDOG=1", "WATCHDOG=1")
		end()
		want("has ended", time.Minute)
	})
}

func TestSupervisorThatIsDeaf(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged transcript
		m := &manager{err: errors.New("connection refused")}
		s := &notifier{send: m.send, board: finding.NewBoard(slog.New(slog.NewTextHandler(&logged, nil))), watchdog: time.Second}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		end := s.watch(ctx, (&moodyNode{}).poll)
		time.Sleep(time.Minute) // The time is virtual (synctest).
		end()
		if n := strings.Count(logged.String(), "connection refused"); n != 1 {
			t.Errorf("%d warnings, want one", n)
		}
	})
}

func TestStatusLine(t *testing.T) {
	sick := fake.Sick()
	unloaded := fake.Well()
	unloaded.Findings = status.Findings{finding.ProgramGone("flows")}
	for want, s := range map[string]node.Status{
		"in sync, with 1 other member; not fit: map flows: no program uses it any longer": unloaded,

		"in sync, with 1 other member": fake.Well(),
		"not ready: map acl: 2 entries are not in the kernel map: map is full; needs a human: 2 members have the node ID lb-9; " +
			"map acl: 2 entries are not in the kernel map: map is full": sick,
		"not in sync, 4 other members: 'mapgossip status' says with whom not": {Ready: true, Healthy: true, Members: sick.Members},
	} {
		if got := statusLine(s); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
