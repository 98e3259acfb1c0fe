package node_test

import (
	"encoding/binary"
	"fmt"
	"math"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func TestDeadlineOfZeroOutlivesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		booted := time.Now().Add(-time.Hour)
		a := nodetest.New(t, 1, nodetest.LAN).AddWith(func(c *node.Config) {
			c.Host = func(bool) (node.HostFacts, error) { return node.HostFacts{Monotonic: time.Since(booted)}, nil }
			c.Maps[0].Fields, c.Maps[0].Expire = "value[0:8]: time deadline", 10*time.Second
		})
		nodetest.Pass(5 * time.Second)
		for key, deadline := range []uint64{0, math.MaxUint64, uint64(time.Since(booted) + time.Second)} {
			nodetest.WritePadded(t, a.Map, nodetest.Number(key), binary.NativeEndian.AppendUint64(nil, deadline))
		}
		wantLenAfter(t, time.Minute, 2, a)
	})
}

// TestListExpiresBesideChangingList checks that changing values in one list, such as a blocklist,
// do not stop the expiry in another list. In other maps, a changing value suggests that they track
// connections, which stops the expiry in the neighbouring map. That guard stays for a map whose
// values are large enough for an address translation, even if the type of its keys is declared.
func TestListExpiresBesideChangingList(t *testing.T) {
	for valueBytes, left := range map[int]int{1: 0, 4: 1} {
		synctest.Test(t, func(t *testing.T) {
			r, options := nodetest.New(t, 1, nodetest.LAN), node.MapOptions{Expire: 10 * time.Second, Key: "ipv4"}
			c, kernel, m := r.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: valueBytes})
			kernel.AddMap(mapwatch.Shape{Target: nodetest.TracksPin, KeyBytes: 4, ValueBytes: valueBytes})
			c.Maps = []node.MapConfig{{Name: "flows", Target: nodetest.Pin, MapOptions: options}, {Name: "other", Target: nodetest.TracksPin, MapOptions: options}}
			a := r.Start(c, kernel, m)
			value := func(n int) string { return fmt.Sprintf("0x%0*x", 2*valueBytes, n) }
			nodetest.Pass(15 * time.Second)
			wrote(t, "added=1")(a.Put(t.Context(), "flows", "192.0.2.1", value(1)))
			for i := range 20 {
				wrote(t, "deleted=0")(a.Put(t.Context(), "other", "192.0.2.2", value(i+1)))
				nodetest.Pass(2 * time.Second)
			}
			wantLenAfter(t, 0, left, a)
		})
	}
}

func TestTombstonesWaitForBrokenDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.PrepareHost(0), r.PrepareHost(1)
		for _, h := range []*nodetest.Host{a, b} {
			h.Config.TombstoneMinAge = 5 * time.Second
			h.Up()
		}
		nodetest.Pass(5 * time.Second)
		b.Disk.Fail(syscall.ENOSPC, fakefs.Create, fakefs.Write)
		a.Write(t, 1, 1)
		nodetest.Pass(10 * time.Second)
		b.Down(false)
		a.RemoveKeys(t, 1, 2)
		if nodetest.Pass(time.Minute); tombstonesOf(t, a.Member) != 1 {
			t.Error("the delete is forgotten, although the stopped member could not save its state")
		}
	})
}
