package api

import (
	"context"
	"net/http"

	"github.com/mapgossip/mapgossip/node"
)

// rolloutGate is a Node that can tell whether a roll-out may go on.
type rolloutGate interface {
	ReadyForRollout(context.Context) (bool, []string)
}

var _ rolloutGate = (*node.Node)(nil)

// ready answers /readyz and /readyz?rollout. The second is a query and no path of its own, because
// older agents ignore a query: a manifest that asks it works with their images, too.
func (s *Server) ready(r *http.Request) (bool, []string) {
	if n, can := s.node.(rolloutGate); can && r.URL.Query().Has("rollout") {
		return n.ReadyForRollout(r.Context())
	}
	return s.node.Ready(r.Context())
}
