package node_test

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// TestContradictions checks that contradictory options are refused with an error that names the option and both sides of the
// conflict.
func TestContradictions(t *testing.T) {
	const fields = "value[0:8]: time"
	for _, test := range []struct {
		options string
		fields  string
		want    string // a part of the error; empty if the options are valid
	}{
		{"deletes=newest", "", ""},
		{"deletes=some", "", "want all, newest or none"},
		{"deletes=newest,direction=send", "", "direction=send"},
		{"deletes=Newest,direction=SEND", "", "direction=send"},
		{"deletes=none,direction=receive", "", "direction=receive"},
		{"deletes=none,events=update", "", "events=update"},
		{"deletes=newest,events=delete", "", "events=delete"},
		{"deletes=newest,evict=delete", "", "evict=delete"},
		{"refresh=20s", fields, ""},
		{"refresh=20s", "", "fields"},
		{"refresh=1s", fields, "at least 2s"},
		{"refresh=20s,direction=receive", fields, "direction=receive"},
		{"refresh=20s,events=delete", fields, "events=delete"},
		{"expire=10s", "", ""},
		{"expire=9s", "", "at least 10s"},
		{"expire=50s,refresh=20s", fields, "1m0s"},
		{"expire=1m,refresh=20s", fields, ""},
		{"expire=1m,direction=send", "", "direction=send"},
	} {
		m, err := node.ParseMap("flows=" + nodetest.Pin + "," + test.options)
		if err != nil {
			t.Errorf("%s: %v", test.options, err)
			continue
		}
		m.Fields = test.fields
		c := node.DefaultConfig()
		c.Node, c.Maps = "n", []node.MapConfig{m}
		err = c.Validate()
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, want %q", test.options, err, test.want)
		}
	}
}
