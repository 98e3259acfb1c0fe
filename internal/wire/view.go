package wire

import (
	"cmp"
	"slices"
)

// MaxNamedRows bounds ViewAsk.About.
const MaxNamedRows = 64

// ViewAsk selects the members that a View lists, so that its size does not follow the cluster's.
type ViewAsk struct {
	About []string // About has the node IDs of members to list in any case.
	Rows  int      // Rows is the number of further members to list, at most MaxViewed.
}

// Encode returns the body of an AskView. The query for all members has no body.
func (a ViewAsk) Encode() []byte {
	if a.Rows >= MaxViewed {
		return nil
	}
	w := newBody(2, 64*len(a.About)+16)
	w.array(len(a.About))
	for _, node := range a.About {
		w.text(node)
	}
	w.number(a.Rows)
	return w.body()
}

// DecodeViewAsk is the reverse of ViewAsk.Encode.
func DecodeViewAsk(body []byte) (ViewAsk, error) {
	if len(body) == 0 {
		return ViewAsk{Rows: MaxViewed}, nil
	}
	return readBody(body, 2, func(r *reader, a *ViewAsk) {
		r.list(MaxNamedRows, func() { a.About = append(a.About, r.text(MaxNodeBytes)) })
		a.Rows = r.number(MaxViewed)
	})
}

// Select returns the members that the query asks for, in their order. Of the further members, it
// prefers those that are not in sync, and then those with the latest exchange.
func (a ViewAsk) Select(members []MemberView) (selected []MemberView) {
	if len(members) <= a.Rows {
		return members
	}
	var further []int
	keep := make([]bool, len(members))
	for i, m := range members {
		keep[i] = slices.Contains(a.About, m.Node)
		if !keep[i] && a.Rows > 0 {
			further = append(further, i)
		}
	}
	slices.SortStableFunc(further, func(i, j int) int {
		return cmp.Or(members[i].rank()-members[j].rank(), members[j].LastSync.Compare(members[i].LastSync))
	})
	for _, i := range further[:min(len(further), a.Rows)] {
		keep[i] = true
	}
	for i, m := range members {
		if keep[i] {
			selected = append(selected, m)
		}
	}
	return selected
}

// rank is lowest for the members that need attention.
func (m MemberView) rank() int {
	switch {
	case m.State == Left:
		return 2
	case m.InSync:
		return 1
	}
	return 0
}
