package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

const quotaExpiry = time.Minute

func expiringHits(c *node.Config) {
	c.TombstoneMinAge, c.ForgetAfter = time.Hour, 24*time.Hour
	c.Maps[0].Fields = "value.hits: count up"
	c.Maps[0].Expire, c.Maps[0].Refresh = quotaExpiry, quotaExpiry/4
}

// hit is a program that creates an element if necessary, and counts in it.
func (h *convertingHost) hit(key int, n uint64) {
	h.t.Helper()
	if _, has := h.Map.Get(countedKey(key)); !has {
		h.write(key, nil)
	}
	h.add(key, "hits", n)
}

// One client is busy on one side only, so the other side expires its element. Another client is idle on both sides.
func TestRolloutOutlastsExpiry(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const busy, idle = 1, 2
	for _, mapType := range []string{mapwatch.TypeHash, mapwatch.TypeLRUHash} {
		for busyOn := range 2 {
			for _, event := range []string{"nothing", "the idle side restarts", "the client moves", "the old host is off"} {
				t.Run(fmt.Sprint(mapType, ", busy on ", busyOn, ", ", event), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						r := nodetest.New(t, 1, nodetest.LAN)
						var hosts []*convertingHost
						for i := range 2 {
							h := prepareConverting(r, i, oldStruct, expiringHits)
							h.shape.Type = mapType
							h.pin(oldStruct)
							h.Up()
							hosts = append(hosts, h)
						}
						awaitGreen(t, hosts)
						for _, h := range hosts {
							h.hit(busy, 500)
							h.hit(idle, 7)
							nodetest.Pass(noticed)
						}
						sum := uint64(1000)
						send := func(h *convertingHost, d time.Duration) {
							for range d / (5 * time.Second) {
								h.hit(busy, 1)
								sum++
								nodetest.Pass(5 * time.Second)
							}
						}
						hosts[0].upgrade(grownStruct)
						active, other := hosts[busyOn], hosts[1-busyOn]
						send(active, 3*quotaExpiry)
						wantColumn(t, "hits", map[int]uint64{}, other)
						switch event {
						case "the idle side restarts":
							other.Down(false)
							other.Up()
							send(active, quotaExpiry)
						case "the client moves":
							send(other, quotaExpiry/4)
						case "the old host is off":
							hosts[1].Down(false)
							nodetest.Pass(quotaExpiry / 4)
							hosts[1].reboot(grownStruct)
							hosts[1].Up()
							nodetest.Pass(noticed)
						}
						if event != "the old host is off" {
							hosts[1].upgrade(grownStruct)
						}
						send(active, 2*quotaExpiry)
						wantColumn(t, "hits", map[int]uint64{busy: sum}, hosts...)
						other.hit(idle, 1)
						nodetest.Pass(noticed)
						wantColumn(t, "hits", map[int]uint64{busy: sum, idle: 1}, hosts...)
						nodetest.Pass(4 * quotaExpiry)
						for _, h := range hosts {
							if shares, _ := h.CountsStore("flows").Len(); shares != 0 {
								t.Errorf("%s still has %d shares", h.Name, shares)
							}
						}
					})
				})
			}
		}
	}
}

// The tombstones are held after a start, but no member has had another layout.
func TestExpiryEndsSumAfterStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := startConverting(t, 1, 2, expiringHits)
		hosts[0].hit(client, 500)
		nodetest.Pass(2 * quotaExpiry)
		wantColumn(t, "hits", map[int]uint64{}, hosts...)
		hosts[1].hit(client, 1)
		nodetest.Pass(noticed)
		wantColumn(t, "hits", map[int]uint64{client: 1}, hosts...)
	})
}
