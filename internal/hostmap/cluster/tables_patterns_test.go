package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestFoundNumberGainsARow starts both hosts with a pre-existing flow whose server number is in
// neither host's table. Then one host gives that number to a server. Both hosts must send the flow
// to that server, whichever node ID sorts first.
func TestFoundNumberGainsARow(t *testing.T) {
	need.Long(t)
	for first := range 2 {
		t.Run(fmt.Sprint(first), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				var hosts []*numbering
				for i := range 2 {
					h := prepareNumbering(r, r.PrepareHost(i), "value[0:4]: "+serverNumber+"\nvalue[4:8]: time s", 101, 102)
					_ = h.Map.Write(nodetest.Number(0), pair32(3, 1), 0)
					hosts = append(hosts, h)
				}
				hosts[0].Up()
				hosts[1].Up()
				nodetest.Pass(20 * time.Second)
				a, b := hosts[first], hosts[1-first]
				a.assign(101, 102, 103)
				b.assign(101, 102, 0, 103)
				nodetest.Pass(3 * time.Minute)
				wantServers(t, a, 103)
				wantServers(t, b, 103)
			})
		})
	}
}

// TestPatternSkipsTable checks that a pattern does not replicate a table of numbers, because each
// host assigns its own.
func TestPatternSkipsTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		field := "value[0:4]: " + serverNumber
		a, b := prepareNumbering(r, r.PrepareHost(0), field, 101), prepareNumbering(r, r.PrepareHost(1), field, 0, 101, 103)
		for _, h := range []*numbering{a, b} {
			h.Config.Maps = append(h.Config.Maps, node.MapConfig{Target: "/sys/fs/bpf/s*"})
			h.Up()
		}
		b.connect(0, 103)
		nodetest.Pass(5 * time.Second)
		a.assign(101, 0, 104)
		nodetest.Pass(5 * time.Second)
		if row, _ := b.servers.Get(pair32(3, 0)[:4]); b.servers.Len() != 2 || string(row[:4]) != string(pair32(103, 0)[:4]) {
			t.Errorf("the table of %s is %x", b.Config.Node, b.servers.Content())
		}
		wantServers(t, b, 103)
		if !nodetest.LeavesOut(t, b.Host, serversPin, "table") {
			t.Errorf("%s does not say why it skips the table: %q", b.Config.Node, b.Skipped())
		}
	})
}

// TestReplicatedTableIsRefused checks that replicating a table of numbers is refused at the start
// and at a reload, whichever of the two maps is added last.
func TestReplicatedTableIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		field, table := "value[0:4]: "+serverNumber, node.MapConfig{Name: "servers", Target: serversPin}
		wantRefusal := func(when string, err error) {
			t.Helper()
			if !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "map servers") || !strings.Contains(err.Error(), "remove this item") {
				t.Errorf("%s: %v", when, err)
			}
		}
		numbered, listed := prepareNumbering(r, r.PrepareHost(0), field, 101), prepareNumbering(r, r.PrepareHost(1), "", 101)
		listed.Config.Maps = append(listed.Config.Maps, table)
		numbered.Up()
		listed.Up()

		both := numbered.Config
		both.Maps = []node.MapConfig{both.Maps[0], table}
		wantRefusal("a reload adds the table", numbered.Reload(t.Context(), both))

		maps := both.Maps
		both = listed.Config
		both.Maps = maps
		wantRefusal("a reload adds the field", listed.Reload(t.Context(), both))

		third := prepareNumbering(r, r.PrepareHost(2), field, 101)
		third.Config.Maps = maps
		third.Config.StateFS = third.Disk.Mount()
		n, err := node.New(third.Config)
		if err == nil {
			n.Close()
		}
		wantRefusal("at the start", err)
	})
}
