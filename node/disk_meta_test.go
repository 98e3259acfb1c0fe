package node_test

import (
	"errors"
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestLaterMeta checks that a Node refuses the state of a later version, and changes no file.
func TestLaterMeta(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := nodetest.New(t, 1, simnet.Link{}).Prepare(0, mapwatch.Shape{})
		disk, id, log := fakefs.New(), state.Identity{Node: c.Node, Cluster: c.Cluster}, slog.New(slog.DiscardHandler)
		dir, _, err := state.Open(disk.Mount(), id, log)
		if err != nil {
			t.Fatal(err)
		}
		dir.Append("flows", crdt.Entry{Key: []byte("key1"), Value: []byte("value"), Version: crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: c.Node}}, state.Applied)
		dir.Meta([]byte(`{"maps":["of another type"],"version":3}`))
		if err := dir.Close(); err != nil {
			t.Fatal(err)
		}
		disk.Put("1.snapshot.tmp", []byte("unfinished"))
		before := disk.Files()

		c.StateFS = disk.Mount()
		n, err := node.New(c)
		if err == nil {
			n.Close()
		}
		if !errors.Is(err, node.ErrConfig) || !strings.Contains(err.Error(), "a later release") || !strings.Contains(err.Error(), "version 3") {
			t.Errorf("New: %v", err)
		}
		if after := disk.Files(); !reflect.DeepEqual(before, after) {
			t.Errorf("the files were\n%q\nand are\n%q", before, after)
		}
		if _, err := disk.Mount().Lock(); err != nil {
			t.Errorf("the directory stays locked: %v", err)
		}
	})
}
