package node_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// ruleTypes returns the types of a map whose value has an enum with these names, and a counter.
func ruleTypes(names ...string) (key, value layout.Layout) {
	value = wideStruct("action", "hits")
	action := &value.Fields[0].Layout
	action.Kind = layout.Enum
	for i, name := range names {
		action.Names = append(action.Names, layout.Name{Name: name, Value: int64(i)})
	}
	return layout.Layout{Kind: layout.Int, Bytes: 4}, value
}

// wantEnumNotice checks that /v1/status has one notice about an enum, with this text, or none if
// want is empty. The verdicts must be good either way.
func wantEnumNotice(t *testing.T, n *nodetest.Member, want string) {
	t.Helper()
	answer := get(n, "/v1/status")
	var s api.Status
	if err := json.Unmarshal(answer.Body.Bytes(), &s); err != nil || !s.InSync || !s.Ready || !s.Healthy {
		t.Fatalf("%s: %v: %s", n.Name, err, answer.Body)
	}
	for _, lines := range [][]string{s.Advice, s.Notices} {
		lines = slices.DeleteFunc(lines, func(line string) bool { return !strings.Contains(line, "enum") })
		if len(lines) != min(len(want), 1) || !strings.Contains(strings.Join(lines, ""), want) {
			t.Errorf("%s: got %q, want %q", n.Name, lines, want)
		}
	}
}

func TestStatusNoticesRenumberedEnum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		shape := mapwatch.Shape{KeyBytes: 4, ValueBytes: 16}
		start := func(i int) *nodetest.Member {
			c, kernel, m := r.Prepare(i, shape)
			m.SetLayouts(ruleTypes("PASS", "DROP"))
			c.Maps[0].Fields = "value.hits: count up"
			return r.Start(c, kernel, m)
		}
		upgrade := func(n *nodetest.Member, names ...string) {
			n.ReplaceMap(shape)
			n.Map.SetLayouts(ruleTypes(names...))
			nodetest.Pass(time.Minute)
		}
		a, b := start(0), start(1)
		nodetest.Pass(30 * time.Second)

		upgrade(b, "PASS", "DROP", "LIMIT")
		wantEnumNotice(t, a, "")
		wantEnumNotice(t, b, "")

		upgrade(b, "UNSET", "PASS", "DROP")
		wantEnumNotice(t, a, "on "+b.Name+", where PASS in value.action is 1 instead of 0")
		wantEnumNotice(t, b, "on "+a.Name+", where PASS in value.action is 0 instead of 1")
		wrote(t, "added=1")(a.Put(t.Context(), "flows", "7", "action=DROP"))
		wantLenAfter(t, time.Second, 1, a, b)

		upgrade(b, "PASS", "DROP")
		wantEnumNotice(t, a, "")
		wantEnumNotice(t, b, "")
	})
}
