package node

import (
	"fmt"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/node/option"
)

// TestDeletionReportIsStable holds the texts that members of different releases compare.
func TestDeletionReportIsStable(t *testing.T) {
	for want, o := range map[string]option.MapOptions{
		"defaults": {Deletes: option.DeletesAll, Evict: option.EvictLocal, Direction: option.DirectionBoth, Events: option.EventsAll, Refresh: time.Second},
		"expire=1h0m0s,idle-timeout=30m0s,timer=45s,deletes=newest,evict=delete": {
			Expire: time.Hour, IdleTimeout: 30 * time.Minute, Timer: 45 * time.Second, Deletes: option.DeletesNewest, Evict: option.EvictDelete},
		"expire=*,idle-timeout=*,timer=*,deletes=*": {Direction: option.DirectionSend},
	} {
		if got := deletionReport(o); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestDeletionDifferences checks which differences are named. Hosts that cannot have an option do
// not differ in it.
func TestDeletionDifferences(t *testing.T) {
	owned := option.MapOptions{IdleTimeout: time.Hour, Deletes: option.DeletesNewest}
	for _, test := range []struct {
		hosts []option.MapOptions
		want  string
	}{
		{[]option.MapOptions{{}, {Deletes: option.DeletesAll, Key: "ipv4"}}, ""},
		{[]option.MapOptions{{Expire: time.Hour}, {Expire: time.Hour}, {Expire: 15 * time.Second}}, "expire is 15s on h2, but 1h on h0 and h1"},
		{[]option.MapOptions{{Timer: time.Minute}, {Timer: time.Hour}, {}}, "timer is 1h on h1, 1m on h0, but off on h2"},
		{[]option.MapOptions{owned, {}}, "idle-timeout is 1h on h0, but off on h1; deletes is all on h1, but newest on h0"},
		{[]option.MapOptions{{Evict: option.EvictDelete, Direction: option.DirectionSend}, {}}, "evict is delete on h0, but local on h1"},
		{[]option.MapOptions{owned, {Direction: option.DirectionReceive}, {Events: option.EventsUpdate}}, ""},
		{[]option.MapOptions{{Expire: time.Hour}, {Direction: option.DirectionSend}}, ""},
		{[]option.MapOptions{{Expire: time.Hour}, {Expire: time.Minute, Direction: option.DirectionReceive}}, "expire is 1h on h0, but 1m on h1"},
	} {
		reports := make(map[string][]string)
		for i, o := range test.hosts {
			reports[deletionReport(o)] = append(reports[deletionReport(o)], fmt.Sprint("h", i))
		}
		if got := deletionDifferences(reports); got != test.want {
			t.Errorf("%q: got %q, want %q", reports, got, test.want)
		}
	}
}

// FuzzDeletionDifferences checks that an option of a later release causes no difference.
func FuzzDeletionDifferences(f *testing.F) {
	f.Add("expire=1h0m0s,deletes=*")
	f.Add(deletionDefaults)
	f.Fuzz(func(t *testing.T, text string) {
		if got := deletionDifferences(map[string][]string{text: {"a"}, text + ",later=on": {"b"}}); got != "" {
			t.Errorf("%q: %s", text, got)
		}
	})
}
