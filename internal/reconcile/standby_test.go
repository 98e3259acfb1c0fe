package reconcile

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/raceproc"
)

// TestExploreTakeover tries the interleavings of records, lookups and scans for one key of a map on standby, also during the
// takeover. In none of them may a removal by a program or by the kernel count as a delete. By default it runs a sample of the
// scenarios, more with MAPGOSSIP_EXHAUSTIVE, and all with MAPGOSSIP_EXPLORE.
func TestExploreTakeover(t *testing.T) {
	need.Long(t)
	gone := Content{}
	var all []story
	for i, writes := range [][]Content{{gone}, {gone, gone}, {gone, value("w1")}, {value("w0"), gone}} {
		for j, remotes := range [][]remoteWrite{nil, {{value("r0"), "old"}}, {{value("r0"), "now"}}, {{value("r0"), "ahead"}}, {{gone, "now"}}} {
			for lost := -1; lost < len(writes); lost++ {
				for _, touched := range []bool{false, true} {
					all = append(all, story{name: fmt.Sprintf("writes %d remotes %d lost %d touched %t", i, j, lost, touched),
						writes: writes, remotes: remotes, lost: lost, touched: touched, base: true, scans: 1, standby: true})
				}
			}
		}
	}
	every := 17 * raceproc.Slower
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
		every = 4
	}
	if os.Getenv(explored) != "" {
		every = 1
	}
	states := 0
	for i := 0; i < len(all); i += every {
		n, err := explore(&all[i])
		if err != nil {
			t.Errorf("%s: %v", all[i].name, err)
		}
		states += n
	}
	t.Logf("%d states", states)
}

// TestScanDuringTakeover covers an outdated element from before the standby. During the takeover, a packet changes that element
// and a scan reads it, before the agent has written the newer entry.
func TestScanDuringTakeover(t *testing.T) {
	m := newMap(Options{})
	now := int64(time.Hour)
	m.Record(mapwatch.Change{Kind: mapwatch.Updated, Key: number(1), Value: number(0), Captured: now, Context: 1}, now, now)
	m.StandBy(now+1, now+1)
	m.Receive(remoteEntry(1, now+int64(time.Second)), "other", false, now+int64(time.Second))
	m.apply(now + int64(time.Second))
	now += int64(time.Minute)
	slots := m.TakeOver(now, now)
	m.scan(number(1), number(5), now+1, now+1)
	now += int64(time.Second)
	m.settleAll(Content{true, number(5)}, now)
	m.Backlog.Fill(slots)
	m.apply(now)
	if e, _ := m.Store.Get(number(1)); e.Version.Member != "other" {
		t.Errorf("%+v is the entry", e)
	}
}
