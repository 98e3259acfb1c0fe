//go:build e2e

package everyday

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/poll"
)

// In the operations of this file, the agent could undo a write. It must not, or must say so.

// overnight reboots a host after the tombstones of its absence are old. Its loader writes a key
// that the cluster has never had.
func overnight(c *cluster, h *host) {
	h.Agent.Stop(c.t)
	c.deleteLongAgo(c.oldClient(), h)
	h.boot()
	c.traffic(h)
}

// dropMap takes a map out of a host's configuration, and puts it back long after the others have
// made a delete.
func dropMap(c *cluster, h *host) {
	c.waitEqual("before the operation")
	h.omitted = forgetful
	h.reload()
	poll.Eventually(c.t, agenttest.Patience, "the map is released", func() error {
		code, _, err := h.Agent.Request("/v1/maps/" + forgetful.mapName)
		if err != nil {
			return err
		}
		return poll.Want(code == http.StatusNotFound, "the agent still has it")
	})
	c.deleteLongAgo(c.oldClient(), h)
	h.omitted = nil
	h.reload()
}

// lateEntries lets a host's writes arrive just after another host has written the same keys.
func lateEntries(c *cluster, h *host) {
	c.waitEqual("before the operation")
	others, clients := c.hosts[:2], []uint32{c.oldClient(), c.oldClient(), c.oldClient()}
	for _, other := range others {
		other.Agent.Stop(c.t)
	}
	for _, p := range c.programs {
		for _, client := range clients {
			c.must(h.loaded.Maps[p.mapName].Put(client, uint64(7)))
		}
	}
	h.Agent.Stop(c.t)
	for _, other := range others {
		other.Start()
	}
	writer := others[0]
	writer.Agent.WaitReady(c.t)
	for _, p := range c.programs { // The later writes are then provably newer.
		writer.Run("scan", p.mapName)
	}
	for _, client := range clients {
		writer.visit(client)
	}
	h.Start()
}

// changedDefault gives a default another value in the loader, and runs it on one host after the
// other. The cluster wins, and each host must say so.
func changedDefault(c *cluster, _ *host) {
	for _, h := range c.hosts {
		c.waitEqual("before the loader runs on " + h.Name)
		h.changedDefault = true
		h.load(emptyMaps)
		h.wantFirstRead(allowlist, firstRead{Replaced: 1, Added: 1})
		h.wantStatus(`allowed.*replaced 1 `)
	}
}

// oldImage adds a host whose loader has a new key, and still has a default that the cluster deleted
// long ago. The default stays deleted, and the host reports both keys.
func oldImage(c *cluster, _ *host) {
	c.deleteLongAgo(regular)
	c.add("d")
	delete(c.want[forgetful], regular) // The loader of d has written it.
	c.hosts[3].wantFirstRead(forgetful, firstRead{Deleted: 1, Added: 1})
	c.hosts[3].wantStatus(`allowed.*deleted 1 `)
}

// missedRollout raises expire on all hosts but one, which the others must name until it follows.
func missedRollout(c *cluster, missed *host) {
	raise := func(h *host) {
		h.options = "expire: 2h"
		h.reload()
	}
	raise(c.hosts[0])
	raise(c.hosts[1])
	notice := fmt.Sprintf(`expire.*\b%[1]s\b|\b%[1]s\b.*expire`, missed.Name)
	for _, h := range c.hosts[:2] {
		h.wantStatus(notice)
	}
	raise(missed)
	for _, h := range c.hosts[:2] {
		poll.Eventually(c.t, agenttest.Patience, "the notice ends on "+h.Name, func() error {
			out := h.status()
			return poll.Want(!regexp.MustCompile(notice).MatchString(out), "status prints:\n"+out)
		})
	}
}

// deleteLongAgo deletes a client of the program forgetful, and waits until all hosts but the
// absent ones have a tombstone that is older than tombstone-min-age.
func (c *cluster) deleteLongAgo(client uint32, absent ...*host) {
	c.hosts[0].Run("delete", forgetful.mapName, fmt.Sprint(client))
	delete(c.want[forgetful], client)
	for _, h := range c.hosts {
		if slices.Contains(absent, h) {
			continue
		}
		poll.Eventually(c.t, agenttest.Patience, h.Name+" deletes the element", func() error {
			_, found := h.Elements(h.loaded.Maps[forgetful.mapName])[client]
			return poll.Want(!found, "it has the element")
		})
	}
	time.Sleep(forgetfulAge)
}

// reload makes the agent read the host's present configuration.
func (h *host) reload(further ...string) {
	h.configure(further...)
	h.Agent.Send(h.t, syscall.SIGHUP)
}

// firstRead has the counts that an agent reports of its first read of a map.
type firstRead struct{ Replaced, Deleted, Added int }

func (h *host) wantFirstRead(p *program, want firstRead) {
	h.t.Helper()
	poll.Eventually(h.t, agenttest.Patience, h.Name+" reports its first read", func() error {
		var m struct {
			FirstRead firstRead `json:"first_read"`
		}
		if err := h.Agent.Get("/v1/maps/"+p.mapName, &m); err != nil {
			return err
		}
		return poll.Want(m.FirstRead == want, fmt.Sprintf("it reports %+v, want %+v", m.FirstRead, want))
	})
}

// status returns what 'status --wait' prints. No notice may change its exit code.
func (h *host) status() string {
	h.t.Helper()
	return h.Run("status", "--wait", agenttest.Patience.String())
}

// wantStatus waits until a line of 'status' matches a regular expression.
func (h *host) wantStatus(pattern string) {
	h.t.Helper()
	poll.Eventually(h.t, agenttest.Patience, "status on "+h.Name+" matches "+pattern, func() error {
		out := h.status()
		return poll.Want(regexp.MustCompile(pattern).MatchString(out), "it prints:\n"+out)
	})
}
