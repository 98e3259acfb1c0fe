package inspect

import (
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/wire"
	"github.com/mapgossip/mapgossip/node/status"
)

// MaxNamedViews is the number of members that a query for views can name.
const MaxNamedViews = wire.MaxNamedRows

// ViewOf returns the View for a member's answer, or for the error that came instead.
func ViewOf(node string, view gossip.View, err error) status.View {
	v := status.View{Node: node, Maps: []status.MapView{}, Members: []status.MemberView{}}
	if err != nil {
		v.Error = err.Error()
	}
	for _, m := range view.Maps {
		v.Maps = append(v.Maps, status.MapView{Name: m.Name, Digest: m.Digest.String(), Entries: m.Entries, Tombstones: m.Tombstones, PendingApply: m.Pending})
	}
	for _, m := range view.Members {
		v.Members = append(v.Members, status.MemberView(m))
	}
	return v
}

// FillSources is the number of members whose entries the command status counts for the progress of
// the first exchange.
const FillSources = 8
