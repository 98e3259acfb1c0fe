package api

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

// listedPerKind is the number of members of one kind that an Overview lists in full. A sentence
// names no more than that (phrase.Some).
const listedPerKind = 3

// Overview answers /v1/overview. It shortens the status of a large cluster for a client that polls it,
// such as the web page. Most members are alike, so a few of each kind are listed in full, and the others
// by name.
type Overview struct {
	status.Status
	Alike []Alike `json:"alike"` // Alike has all members that Members leaves out.
}

// Alike has the members of one zone that are like a listed member: they have its state, verdict, role
// and maps, and the same reasons but for quantities.
type Alike struct {
	Like  int      `json:"like"` // Like is an index in Overview.Members.
	Zone  string   `json:"zone"`
	Nodes []string `json:"nodes"`
}

// overviewOf returns the overview of a status. It lists the named members in any case, with
// their own advice. A small cluster's overview has the whole status.
func overviewOf(s status.Status, named []string) Overview {
	o := Overview{Status: s, Alike: []Alike{}}
	if len(s.Members) <= finding.MaxUngrouped {
		return o
	}
	o.Members, o.Alike = groupMembers(s.Members, named)
	o.Findings = finding.GroupFindings(s, named)
	// A notice must keep its text, by which a client finds it in the advice.
	remedies := slices.DeleteFunc(slices.Clone(s.Advice), func(line string) bool { return slices.Contains(s.Notices, line) })
	o.Advice = append([]string{}, finding.GroupAdvice(remedies, s, named...)...)
	o.Advice = append(o.Advice, s.Notices...)
	return o
}

func groupMembers(members []status.Member, named []string) (listed []status.Member, alike []Alike) {
	type place struct {
		like int
		zone string
	}
	examples := make(map[string][]int) // examples has, for each kind, the indexes of its listed members.
	places := make(map[place]int)      // places has indexes in alike.
	alike = []Alike{}
	for _, m := range members {
		kind := kindOfMember(m)
		if len(examples[kind]) < listedPerKind || slices.Contains(named, m.Node) {
			examples[kind] = append(examples[kind], len(listed))
			listed = append(listed, m)
			continue
		}
		at := place{examples[kind][0], m.Zone}
		i, known := places[at]
		if !known {
			i = len(alike)
			alike = append(alike, Alike{Like: at.like, Zone: at.zone})
			places[at] = i
		}
		alike[i].Nodes = append(alike[i].Nodes, m.Node)
	}
	return listed, alike
}

// kindOfMember returns the same text for members that are alike.
func kindOfMember(m status.Member) string {
	var kind strings.Builder
	fmt.Fprintln(&kind, m.Role, finding.Likeness(m))
	for _, room := range m.Room {
		fmt.Fprintln(&kind, "room", room.Map)
	}
	return kind.String()
}
