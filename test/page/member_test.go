package page

import (
	"regexp"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/node"
)

// TestPageOfMember: the address of a member's view shows its maps, its exchanges, and why it is not
// in sync.
func TestPageOfMember(t *testing.T) {
	origin, _ := serveFake(t, sickFake(), "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/?every=0.2#member=lb-3")
	p.says("#member-why li", "lb-3 lacks 1808 of the entries in map flows")
	p.says("#member-why li", "lb-3 differs in acl, flows")
	p.says("#member-todo li", "lb-3")
	p.says("#member-facts", "Clock, minus that of lb-1+2.5s")
	p.says("#member-maps tr", "flows10,0008,19200998877≠ differs")
	p.says("#exchanges tr", "lb-5downno")
	p.until(`document.title === '✗ lb-3 · lb-1 · mapgossip' && !document.querySelector('#members').checkVisibility()`)

	p.follow("#exchanges a", "lb-2")
	p.says("#member-title", "lb-2 is in sync")
	p.says("#member-maps td", "= equal")
	p.rows("#member-why li, #member-todo li", 0)
	p.follow("#exchanges a", "lb-7")
	p.says("#exchanges-note", "lb-7 does not answer: no answer within 3 s.")
	p.says("#member-maps td", "it lacks the map")
	eval[bool](p, `history.back() ?? true`)
	p.follow("#exchanges a", "lb-5")
	p.says("#member-title", "lb-5 is down")
	p.says("#exchanges-note", "lb-5 is down.")
	eval[string](p, `location.hash = '#member=lb-99'`)
	p.says("#member-title", "lb-1 knows no member named lb-99")
	p.quiet(origin)
}

// TestPageOfDeadMember: a member that is down counts for the maps that it had, and is their trouble. The page has
// no other word for it.
func TestPageOfDeadMember(t *testing.T) {
	a := wellFake()
	dead := node.Member{Node: "lb-3", State: "dead", Absent: true, WhyNot: []string{"is dead"}, Room: []node.Room{{Map: "flows", MaxEntries: 8}}}
	a.status.InSync, a.status.Members = false, append(a.status.Members, dead, node.Member{Node: "lb-4", State: "left"})
	a.status.Maps = append(a.status.Maps, node.MapStatus{Name: "other", Members: 2, MembersAlive: 2, Expected: 2, MaxEntries: 8, Bound: true})
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	p.rows("#maps tbody tr", 2)
	if got, want := p.text("#maps td:nth-child(2), #maps td:nth-child(4)"), []string{"2 of 3", "lb-3 is down", "2 of 2", "none"}; !slices.Equal(got, want) {
		t.Errorf("members and trouble: %q, want %q", got, want)
	}
	p.says("#headline", "Not in sync: 1 member is down")
	p.says("#matrix", "= equal")
	if other := regexp.MustCompile(`(?i).*(dead|missed|no answer|not answer).*`).FindAllString(eval[string](p, `document.body.innerText`), -1); other != nil {
		t.Errorf("the page has other words for down: %q", other)
	}
}

// TestPageOfLongNames: no table cuts a name, because names may differ only at their end.
func TestPageOfLongNames(t *testing.T) {
	const prefix = "gke-production-europe-west4-default-pool-8f3a2c1d-"
	a := wellFake()
	for i := range a.status.Members {
		a.status.Members[i].Node = prefix + a.status.Members[i].Node
		a.views[i].Node = prefix + a.views[i].Node
		a.views[i].Members[0].Node = prefix + a.views[i].Members[0].Node
	}
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	browser := chromium(t)
	for _, s := range []screen{screens()[0], phone()} {
		p := openTab(t, browser, s, origin)
		p.says("#matrix", "= equal")
		if cut := eval[[]string](p, `[...document.querySelectorAll('th')].filter(e => e.scrollWidth > e.clientWidth).map(e => e.textContent)`); len(cut) > 0 {
			t.Errorf("%s: these names are cut: %q", s.name, cut)
		}
		p.fits()
		p.shoot("long-names")
	}
}
