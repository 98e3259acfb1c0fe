package audit

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestListBehindABloomFilter(t *testing.T) {
	for name, test := range map[string]struct {
		local   option.Local
		usesErr error
		want    int
	}{
		"with the code":    {want: 1},
		"without the code": {usesErr: mapwatch.ErrPermission, want: 1},
		"declared local":   {local: option.Local{dir + "seen"}, want: 1},
		"confirmed":        {local: option.Local{dir + "seen" + option.Confirmed}},
	} {
		a := newAgent("")
		a.AddMap(mapwatch.Shape{Target: dir + "seen", Type: "bloom_filter"})
		a.local = test.local
		a.usesErr = test.usesErr
		all, _ := a.audit(t) // The error is usesErr.
		list := all.OfCode(status.CodeUnsharedMap)
		if len(list) != test.want {
			t.Errorf("%s: %q", name, all.Lines())
		}
		for _, f := range list {
			namesBoth := strings.Contains(f.Evidence, "map flows") && strings.Contains(f.Evidence, "filter seen")
			offersLocal := strings.Contains(f.String()+f.Setting, "local") || len(f.Answers) > 0
			if !namesBoth || offersLocal || f.Severity != finding.Suspect {
				t.Errorf("%s: %+v", name, f)
			}
		}
	}
}

func TestEntriesThatSelectSlotsOfADevmap(t *testing.T) {
	a := newAgent("")
	port := code.Member{Map: a.flows.Shape().ID, Bytes: 4}
	a.flows.SetUses(use(code.Reads))
	a.AddMap(mapwatch.Shape{Target: dir + "ports", Type: "devmap", KeyBytes: 4}).
		SetUses(code.Use{Member: code.Member{Key: true, Bytes: 4}, Does: code.Copies, From: port})
	list, err := a.audit(t)
	if err != nil || len(list) != 1 || !strings.HasPrefix(list[0].Remedy, "value[0:4] of map flows selects its slots") {
		t.Errorf("%q, %v", list.Lines(), err)
	}
}
