package option

import (
	"strings"
	"testing"
	"time"
)

// With apply=takeover, a connection map without idle-timeout gets a warning, but a settings map
// next to it does not.
func TestSplitBrainWarning(t *testing.T) {
	const timed = "value[0:8]: time"
	bare, good := MapOptions{Apply: ApplyTakeover}, MapOptions{Apply: ApplyTakeover, Fields: timed, IdleTimeout: time.Minute}
	for name, test := range map[string]struct {
		a, b MapOptions
		want string
	}{
		"no roles":            {a: MapOptions{Fields: timed}},
		"no timeout at all":   {bare, bare, "ab"},
		"settings":            {good, bare, ""},
		"further connections": {good, MapOptions{Apply: ApplyTakeover, Fields: timed}, "b"},
		"no cleanup":          {a: MapOptions{Apply: ApplyTakeover, Deletes: DeletesAll}},
		"deletes stay local":  {a: MapOptions{Apply: ApplyTakeover, Events: EventsUpdate}},
	} {
		got := ""
		for _, w := range Warnings([]MapConfig{{Name: "a", Target: "id:1", MapOptions: test.a}, {Name: "b", Target: "id:2", MapOptions: test.b}}) {
			if strings.Contains(w.Text, "without idle-timeout") {
				got += w.Map
			}
		}
		if got != test.want {
			t.Errorf("%s: warns of %q, want %q", name, got, test.want)
		}
	}
}

// With a count field and expire, the user is asked for refresh, which is never implied.
func TestExpiredCountersWarning(t *testing.T) {
	const sum = "value[0:8]: count"
	for name, test := range map[string]struct {
		options MapOptions
		want    string
	}{
		"count":               {MapOptions{Fields: sum, Expire: time.Hour}, "add refresh=15m0s,"},
		"count up":            {MapOptions{Fields: sum + " up", Expire: minExpire}, "add refresh=2s,"},
		"a time of creation":  {MapOptions{Fields: sum + "\nvalue[8:16]: time", Expire: time.Hour}, "add refresh=15m0s,"},
		"with refresh":        {MapOptions{Fields: sum, Expire: time.Hour, Refresh: time.Minute}, ""},
		"without expire":      {MapOptions{Fields: sum}, ""},
		"local hits of a ban": {MapOptions{Fields: "value[0:8]: local", Expire: time.Hour}, ""},
		"refresh is refused":  {MapOptions{Fields: sum, Expire: time.Hour, Direction: DirectionReceive}, ""},
		"expire is refused":   {MapOptions{Fields: sum, Expire: time.Hour, Deletes: DeletesNewest}, "is refused until"},
	} {
		maps := []MapConfig{{Name: "a", Target: "id:1", MapOptions: test.options}}
		got := Warnings(maps)
		if len(got) != min(1, len(test.want)) || len(got) > 0 && (got[0].Harmful || !strings.Contains(got[0].Text, test.want)) {
			t.Errorf("%s: %+v, want %q", name, got, test.want)
		}
		if refresh := ParseAll(maps).Inherit()[0].Refresh; refresh != test.options.Refresh {
			t.Errorf("%s: refresh=%s is implied", name, refresh)
		}
	}
}
