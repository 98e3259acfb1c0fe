package node_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestCoarseTimesExpireOnTime has a program that rounds its times down to seconds, so a packet can
// seem older than the version before it. An agent that never sends such a packet revives the entry
// when it expires, which doubles its lifetime.
func TestCoarseTimesExpireOnTime(t *testing.T) {
	for name, story := range map[string]coarseStory{
		"on the writer":   {},
		"on the owner":    {deletes: node.DeletesNewest},
		"on another host": {lastHost: 1},
	} {
		for _, story.mode = range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			t.Run(fmt.Sprintf("%s/%s", name, story.mode), func(t *testing.T) { synctest.Test(t, story.play) })
		}
	}
}

type coarseStory struct {
	mode     mapwatch.Mode
	deletes  node.Deletes
	lastHost int // gets the last packet
}

func (s coarseStory) play(t *testing.T) {
	const flows, expire, refresh = 60, time.Minute, 4 * time.Second
	rig := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
	var hosts []*nodetest.Host
	var clock *nodetest.FieldHost
	for i := range 2 {
		h := rig.PrepareHost(i)
		h.Map = h.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapwatch.TypeHash, KeyBytes: 4, ValueBytes: 16, MaxEntries: 64})
		clock = nodetest.NewFieldHost(&h.Config, time.Hour, nil)
		h.Config.Capture = s.mode
		h.Config.ScanInterval = 0
		m := &h.Config.Maps[0]
		m.Fields = "value[0:8]: time s"
		m.Expire, m.Refresh = expire, refresh
		m.Deletes = s.deletes
		hosts = append(hosts, h)
	}
	nodetest.Pass(700 * time.Millisecond) // The scans fall between two ticks of the program's clock.
	for _, h := range hosts {
		h.Up()
	}
	nodetest.Pass(5 * time.Second)
	now := func() []byte { return counted(uint64(clock.Uptime()/time.Second), 0, 1) }
	for key := range flows {
		if err := hosts[0].Map.Write(countedKey(key), now(), 0); err != nil {
			t.Fatal(err)
		}
	}

	// Each flow has a packet a second, and the flows end one after another, a step apart.
	const step, stepsPerPacket = 100 * time.Millisecond, 10
	for ending := -flows; ending < flows; ending++ {
		nodetest.Pass(step)
		for key := ending; key < flows; key += stepsPerPacket {
			if key < 0 {
				continue
			}
			h := hosts[0]
			if key == ending {
				h = hosts[s.lastHost]
			}
			if err := h.Map.Poke(countedKey(key), now()); err != nil {
				t.Fatal(err)
			}
		}
	}

	nodetest.Pass(expire + 4*refresh)
	for _, h := range hosts {
		if left := h.Map.Len(); left != 0 {
			t.Errorf("%s still has %d of %d idle flows", h.Config.Node, left, flows)
		}
	}
}
