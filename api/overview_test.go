package api

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

func judgedOverview(s status.Status, named ...string) Overview {
	return overviewOf(fake.Judged(s), named)
}

func TestOverviewOfSmallClusterIsWhole(t *testing.T) {
	s := fake.Large(finding.MaxUngrouped)
	if o := judgedOverview(s); !reflect.DeepEqual(o.Status, fake.Judged(s)) || len(o.Alike) > 0 {
		t.Errorf("the overview differs from the status: %+v", o)
	}
}

// Each member appears once, with its true state, verdict and zone.
func TestOverviewLosesAndMisjudgesNoMember(t *testing.T) {
	type summary struct {
		state, zone string
		inSync      bool
		lacks       int
	}
	s := fake.Large(5000)
	s.Members[4000].Lacks = []string{"flows"}
	o, got := judgedOverview(s), make(map[string][]summary)
	for _, m := range o.Members {
		got[m.Node] = append(got[m.Node], summary{m.State, m.Zone, m.InSync, len(m.Lacks)})
	}
	for _, alike := range o.Alike {
		for _, node := range alike.Nodes {
			m := o.Members[alike.Like]
			got[node] = append(got[node], summary{m.State, alike.Zone, m.InSync, len(m.Lacks)})
		}
	}
	for _, m := range s.Members {
		if want := []summary{{m.State, m.Zone, m.InSync, len(m.Lacks)}}; !slices.Equal(got[m.Node], want) {
			t.Fatalf("%s is %+v, want %+v", m.Node, got[m.Node], want)
		}
	}
}

func TestOverviewGrowsOnlyByNames(t *testing.T) {
	bytesWithoutNames := func(size int) int {
		o := judgedOverview(fake.Large(size))
		for i := range o.Alike {
			o.Alike[i].Nodes = nil
		}
		text, err := json.Marshal(o)
		if err != nil {
			t.Fatal(err)
		}
		return len(text)
	}
	const longerNumbers = 32
	if small, large := bytesWithoutNames(200), bytesWithoutNames(5000); large > small+longerNumbers {
		t.Errorf("%d bytes among 200 members, and %d among 5,000", small, large)
	}
}

func TestOverviewListsNamedMemberWithItsAdvice(t *testing.T) {
	s := fake.Large(5000)
	o := judgedOverview(s, "lb-4998", "nobody")
	if !slices.ContainsFunc(o.Members, func(m status.Member) bool { return reflect.DeepEqual(m, s.Members[4997]) }) {
		t.Error("lb-4998 is not listed")
	}
	if !slices.ContainsFunc(o.Advice, func(line string) bool { return strings.HasPrefix(line, "lb-4998 does not answer") }) {
		t.Errorf("no advice is about lb-4998: %q", o.Advice)
	}
}
