package node

import (
	"encoding/binary"
	"fmt"
	"math"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
)

func TestDeadlineOfZeroOutlivesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		booted := time.Now().Add(-time.Hour)
		a := newRig(t, 1, lan).changed(func(c *Config) {
			c.Host = func(bool) (HostFacts, error) { return HostFacts{Monotonic: time.Since(booted)}, nil }
			c.Maps[0].Fields, c.Maps[0].Expire = "value[0:8]: time deadline", 10*time.Second
		})
		pass(5 * time.Second)
		for key, deadline := range []uint64{0, math.MaxUint64, uint64(time.Since(booted) + time.Second)} {
			writePadded(t, a.m, number(key), binary.NativeEndian.AppendUint64(nil, deadline))
		}
		wantLenAfter(t, time.Minute, 2, a)
	})
}

// A changing value suggests that a map holds connections, and stops the expiry in its neighbour. Between two lists it must
// not. Tables with room for a translation keep that guard, even if their keys are declared.
func TestListExpiresBesideChangingList(t *testing.T) {
	for valueBytes, left := range map[int]int{1: 0, 4: 1} {
		synctest.Test(t, func(t *testing.T) {
			r, options := newRig(t, 1, lan), MapOptions{Expire: 10 * time.Second, Key: "ipv4"}
			c, kernel, m := r.prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: valueBytes})
			kernel.AddMap(mapwatch.Shape{Target: tracksPin, KeyBytes: 4, ValueBytes: valueBytes})
			c.Maps = []MapConfig{{Name: "flows", Target: rigPin, MapOptions: options}, {Name: "other", Target: tracksPin, MapOptions: options}}
			a := r.start(c, kernel, m)
			value := func(n int) string { return fmt.Sprintf("0x%0*x", 2*valueBytes, n) }
			pass(15 * time.Second)
			wrote(t, "added=1")(a.Put(t.Context(), "flows", "192.0.2.1", value(1)))
			for i := range 20 {
				wrote(t, "deleted=0")(a.Put(t.Context(), "other", "192.0.2.2", value(i+1)))
				pass(2 * time.Second)
			}
			wantLenAfter(t, 0, left, a)
		})
	}
}

func TestTombstonesWaitForBrokenDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		a, b := r.prepareLasting(0), r.prepareLasting(1)
		for _, h := range []*lasting{a, b} {
			h.config.TombstoneMinAge = 5 * time.Second
			h.up()
		}
		pass(5 * time.Second)
		b.disk.Fail(syscall.ENOSPC, fakefs.Create, fakefs.Write)
		a.write(t, 1, 1)
		pass(10 * time.Second)
		b.down(false)
		a.remove(t, 1, 2)
		if pass(time.Minute); a.tombstones(t) != 1 {
			t.Error("the delete is forgotten, although the stopped member could not save its state")
		}
	})
}
