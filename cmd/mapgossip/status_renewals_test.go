package main

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestNoticeAboutRenewalsWaitsForExpiry(t *testing.T) {
	for _, test := range []struct {
		expired    uint64
		wide, want bool
	}{{0, false, false}, {0, true, true}, {1, false, true}} {
		m := node.MapStatus{Name: "bans", Bound: true, MissesRenewals: true}
		m.Counters.Expired = test.expired
		s := fake.Judged(api.Status{Maps: []node.MapStatus{m}, Findings: status.Findings{finding.MissedRenewals(m.Name)}})
		var out strings.Builder
		var plain palette
		writeStatus(&out, s, nil, fake.Now(), detail{reasons: test.wide}, plain)
		if strings.Contains(out.String(), "renew them") != test.want {
			t.Errorf("%+v:\n%s", test, &out)
		}
	}
}
