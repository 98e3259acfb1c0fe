package option

import (
	"fmt"
	"testing"
	"time"
)

// TestDeletionIsStable holds the texts that members of different releases compare.
func TestDeletionIsStable(t *testing.T) {
	for want, o := range map[string]MapOptions{
		"defaults": {Deletes: DeletesAll, Evict: EvictLocal, Direction: DirectionBoth, Events: EventsAll, Refresh: time.Second},
		"expire=1h0m0s,idle-timeout=30m0s,timer=45s,deletes=newest,evict=delete": {
			Expire: time.Hour, IdleTimeout: 30 * time.Minute, Timer: 45 * time.Second, Deletes: DeletesNewest, Evict: EvictDelete},
		"expire=*,idle-timeout=*,timer=*,deletes=*": {Direction: DirectionSend},
	} {
		if got := Deletion(o); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// TestDeletionDifferences checks which differences are named. Hosts that cannot have an option do
// not differ in it.
func TestDeletionDifferences(t *testing.T) {
	owned := MapOptions{IdleTimeout: time.Hour, Deletes: DeletesNewest}
	for _, test := range []struct {
		hosts []MapOptions
		want  string
	}{
		{[]MapOptions{{}, {Deletes: DeletesAll, Key: "ipv4"}}, ""},
		{[]MapOptions{{Expire: time.Hour}, {Expire: time.Hour}, {Expire: 15 * time.Second}}, "expire is 15s on h2, but 1h on h0 and h1"},
		{[]MapOptions{{Timer: time.Minute}, {Timer: time.Hour}, {}}, "timer is 1h on h1, 1m on h0, but off on h2"},
		{[]MapOptions{owned, {}}, "idle-timeout is 1h on h0, but off on h1; deletes is all on h1, but newest on h0"},
		{[]MapOptions{{Evict: EvictDelete, Direction: DirectionSend}, {}}, "evict is delete on h0, but local on h1"},
		{[]MapOptions{owned, {Direction: DirectionReceive}, {Events: EventsUpdate}}, ""},
		{[]MapOptions{{Expire: time.Hour}, {Direction: DirectionSend}}, ""},
		{[]MapOptions{{Expire: time.Hour}, {Expire: time.Minute, Direction: DirectionReceive}}, "expire is 1h on h0, but 1m on h1"},
	} {
		reports := make(map[string][]string)
		for i, o := range test.hosts {
			reports[Deletion(o)] = append(reports[Deletion(o)], fmt.Sprint("h", i))
		}
		if got := DeletionDifferences(reports); got != test.want {
			t.Errorf("%q: got %q, want %q", reports, got, test.want)
		}
	}
}

// FuzzDeletionDifferences checks that an option of a later release causes no difference.
func FuzzDeletionDifferences(f *testing.F) {
	f.Add("expire=1h0m0s,deletes=*")
	f.Add(allDefaults)
	f.Fuzz(func(t *testing.T, text string) {
		if got := DeletionDifferences(map[string][]string{text: {"a"}, text + ",later=on": {"b"}}); got != "" {
			t.Errorf("%q: %s", text, got)
		}
	})
}
