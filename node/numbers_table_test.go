package node

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/gossip/simnet"
)

// TestPatternSkipsTable: each host assigns its own numbers, so a pattern must not merge the tables.
func TestPatternSkipsTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		field := "value[0:4]: " + serverNumber
		a, b := r.prepareNumbering(r.prepareLasting(0), field, 101), r.prepareNumbering(r.prepareLasting(1), field, 0, 101, 103)
		for _, h := range []*numbering{a, b} {
			h.config.Maps = append(h.config.Maps, MapConfig{Target: "/sys/fs/bpf/s*"})
			h.up()
		}
		b.connect(0, 103)
		pass(5 * time.Second)
		a.assign(101, 0, 104)
		pass(5 * time.Second)
		if row, _ := b.servers.Get(pair32(3, 0)[:4]); b.servers.Len() != 2 || string(row[:4]) != string(pair32(103, 0)[:4]) {
			t.Errorf("the table of %s is %x", b.config.Node, b.servers.Content())
		}
		wantServers(t, b, 103)
		if !leavesOut(t, b.lasting, serversPin, "table") {
			t.Errorf("%s does not say why it skips the table: %q", b.config.Node, b.Skipped())
		}
	})
}

// TestReplicatedTableIsRefused: at the start and at a reload, whichever of the two items is new.
func TestReplicatedTableIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, simnet.Link{Delay: time.Millisecond})
		field, table := "value[0:4]: "+serverNumber, MapConfig{Name: "servers", Target: serversPin}
		wantRefusal := func(when string, err error) {
			t.Helper()
			if !errors.Is(err, ErrConfig) || !strings.Contains(err.Error(), "map servers") || !strings.Contains(err.Error(), "remove this item") {
				t.Errorf("%s: %v", when, err)
			}
		}
		numbered, listed := r.prepareNumbering(r.prepareLasting(0), field, 101), r.prepareNumbering(r.prepareLasting(1), "", 101)
		listed.config.Maps = append(listed.config.Maps, table)
		numbered.up()
		listed.up()

		both := numbered.config
		both.Maps = []MapConfig{both.Maps[0], table}
		wantRefusal("a reload adds the table", numbered.Reload(t.Context(), both))

		maps := both.Maps
		both = listed.config
		both.Maps = maps
		wantRefusal("a reload adds the field", listed.Reload(t.Context(), both))

		third := r.prepareNumbering(r.prepareLasting(2), field, 101)
		third.config.Maps = maps
		third.config.StateFS = third.disk.Mount()
		n, err := New(third.config)
		if err == nil {
			n.Close()
		}
		wantRefusal("at the start", err)
	})
}
