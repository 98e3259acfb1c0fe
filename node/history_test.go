package node_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func TestPurgeIsReportedByAllMembers(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for _, test := range []struct {
		name                               string
		options                            node.MapOptions
		feederDown                         time.Duration
		host, deletes, overwrites, refills int
		want                               string
	}{
		{name: "most", deletes: 21, want: "n0 deleted or overwrote 21 of 40"},
		{name: "half", deletes: 20},
		{name: "by the feeder", host: 2, deletes: 40, want: "n2 deleted or overwrote 40 of 40"},
		{name: "overwritten", overwrites: 30, want: "n0 deleted or overwrote 30 of 40"},
		{name: "refilled", deletes: 40, refills: 40},
		{name: "undone by the agent", options: node.MapOptions{Deletes: node.DeletesNewest}, deletes: 40},
		{name: "connections", options: node.MapOptions{Deletes: node.DeletesAll, IdleTimeout: time.Hour}, deletes: 40},
		{name: "failover", feederDown: 30 * time.Second, deletes: 40},
		{name: "long after a failover", feederDown: 11 * time.Minute, deletes: 40, want: "n0 deleted or overwrote 40 of 40"},
		{name: "expiry", options: node.MapOptions{Expire: 20 * time.Second}},
	} {
		withCaptures(t, test.name, func(t *testing.T, mode mapwatch.Mode) {
			hosts := listHosts(t, 3, mapwatch.Shape{}, func(c *node.Config) {
				c.Maps[0].MapOptions, c.Capture = test.options, mode
				c.TombstoneMinAge, c.ForgetAfter = time.Hour, 24*time.Hour
			})
			if test.feederDown > 0 {
				hosts[2].Down(true)
				hosts = hosts[:2]
				nodetest.Pass(test.feederDown)
			}
			h := hosts[test.host]
			h.RemoveKeys(t, 0, test.deletes)
			for key := range test.overwrites {
				h.Member.Write(t, key, 99)
			}
			nodetest.Pass(15 * time.Second)
			for key := range test.refills {
				h.Member.Write(t, key, key)
			}
			nodetest.Pass(15 * time.Second)
			for _, h := range hosts {
				purges := h.findings(t).OfCode(status.CodePurge)
				if got := strings.Join(purges.Lines(), ""); !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
					t.Errorf("%s reports %q, want %q", h.Config.Node, got, test.want)
				}
				if s, err := h.Status(t.Context()); err != nil || !s.Healthy || !s.Ready {
					t.Errorf("%s: unhealthy %q, unready %q (%v)", s.Node, s.Unhealthy, s.NotReady, err)
				}
			}
		})
	}
}

// historyFiles returns the number and the size of a host's files of history.
func historyFiles(h *nodetest.Host) (files, bytes int) {
	for name, content := range h.Disk.Files() {
		if strings.HasPrefix(name, "history-") {
			files++
			bytes += len(content)
		}
	}
	return files, bytes
}

func findingsOf(t *testing.T, h *nodetest.Host, code status.Code) status.Findings {
	t.Helper()
	s, err := h.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s.Findings.OfCode(code)
}

func TestRenewalsAddNoHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, good := bannedHosts(t, 2, 40, nil)
		_, before := historyFiles(hosts[1])
		for range 3 {
			putAll(t, hosts[0], good)
			nodetest.Pass(3 * time.Second)
		}
		if _, after := historyFiles(hosts[1]); before == 0 || after != before {
			t.Errorf("the history had %d bytes, and has %d", before, after)
		}
	})
}

func TestHistoryOffRemovesFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := bannedHosts(t, 1, 40, nil)
		h := hosts[0]
		set := func(value string) {
			h.Reconfigure(t, func(c *node.Config) { c.Maps[0].History = value })
			nodetest.Pass(10 * time.Second)
		}
		set("off")
		since := justBefore()
		h.RemoveKeys(t, 0, 5)
		nodetest.Pass(10 * time.Second)
		if files, _ := historyFiles(h); files > 0 {
			t.Errorf("%d files remain", files)
		}
		wantRefusal(t, h, since, "'history: off'")
		set("on")
		wantRefusal(t, h, since, "history begins only at")
	})
}

func TestConnectionsHaveNoHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := bannedHosts(t, 1, 40, func(c *node.Config) { c.Maps[0].IdleTimeout = time.Hour })
		if files, _ := historyFiles(hosts[0]); files > 0 {
			t.Errorf("there are %d files", files)
		}
		wantRefusal(t, hosts[0], time.Now(), "holds connections")
	})
}

func TestFullDiskLosesOnlyHistory(t *testing.T) {
	need.Long(t)
	synctest.Test(t, func(t *testing.T) {
		hosts, _ := bannedHosts(t, 2, 500, nil)
		h := hosts[1]
		since := justBefore()
		h.Disk.Limit(h.Disk.Used() + 100)
		nodetest.Pass(10 * time.Second)
		hosts[0].RemoveKeys(t, 0, 20)
		nodetest.Pass(10 * time.Second)
		if s, err := h.Status(t.Context()); err != nil || !s.Healthy || h.At(0) != -1 {
			t.Errorf("unhealthy %q, key 0 has %d (%v)", s.Unhealthy, h.At(0), err)
		}
		if len(findingsOf(t, h, status.CodeHistoryIncomplete)) != 1 {
			t.Error("no finding says that the history has yielded")
		}
		wantRefusal(t, h, since, "history begins only at")
	})
}

func TestFrozenDiskDelaysOnlyHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts, good := bannedHosts(t, 2, 40, nil)
		since := justBefore()
		hosts[1].Disk.Stall()
		hosts[0].RemoveKeys(t, 0, 40)
		nodetest.Pass(10 * time.Second)
		hosts[1].WantContent(t, nil)
		wantRefusal(t, hosts[1], since, "does not answer")
		hosts[1].Disk.Resume()
		undo(t, hosts[1], node.UndoOptions{Since: since})
		hosts[0].WantContent(t, good)
	})
}
