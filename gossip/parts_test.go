package gossip

import (
	"reflect"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/gossip/internal/antientropy"
	"github.com/mapgossip/mapgossip/gossip/internal/reachability"
)

// TestParts enforces the layering of a Cluster's components that doc.go describes. Each component
// uses only earlier components, and embeds none. The replication components hold no membership
// state except the local maps.
func TestParts(t *testing.T) {
	types := func(parts ...any) (list []reflect.Type) {
		for _, p := range parts {
			list = append(list, reflect.TypeOf(p))
		}
		return list
	}
	guarded := types(&guard{}, &members{}, &contacts{}, &identity{})
	replicating := types(&peer{}, &queries{}, &digester{}, &syncHost{}, &antientropy.Scheduler{}, &dispatcher{}, &relay{})
	order := slices.Concat(types(&lifecycle{}, &endpoint{}, &localMaps{}), guarded,
		types(&readiness{}, &roster{}, &reports{}, &proofs{}, &summaries{}, &resolver{}, &unifier{}, &reachability.Checker{}, &addressWatcher{},
			&joiner{}, &detector{}, &broadcaster{}),
		replicating, types(&receiver{}, &Cluster{}))
	for i, part := range order {
		for field := range part.Elem().Fields() {
			switch used := slices.Index(order, field.Type); {
			case used >= i:
				t.Errorf("%v uses %v, which is not before it", part, field.Type)
			case used >= 0 && field.Anonymous:
				t.Errorf("%v embeds %v", part, field.Type)
			case slices.Contains(replicating, part) && slices.Contains(guarded, field.Type):
				t.Errorf("%v has %v: call a part that takes the guard", part, field.Type)
			}
		}
	}
}
