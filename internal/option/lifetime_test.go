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
