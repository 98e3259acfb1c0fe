package api

import (
	"context"
	"errors"
	"net/http"
	"net/url"

	"github.com/mapgossip/mapgossip/node"
)

// Merged answers POST /v1/clusters/SEED/merge. The JSON names are a contract.
type Merged struct {
	Merged string `json:"merged"` // the seed
}

// merger is a Node that can merge clusters. It is not part of Node, so that other
// implementations of that stay right.
type merger interface {
	Merge(ctx context.Context, seed string) error
}

var _ merger = (*node.Node)(nil)

func (s *Server) merge(w http.ResponseWriter, r *http.Request) {
	seed := r.PathValue("seed")
	err := errors.New("this agent does not merge clusters")
	if m, can := s.node.(merger); can {
		err = m.Merge(r.Context(), seed)
	}
	if err != nil {
		refuse(w, err, http.StatusConflict)
		return
	}
	answer(w, http.StatusOK, Merged{seed})
}

// Merge makes the agent's cluster and the one of the member at seed, HOST[:PORT], one cluster.
func (c Client) Merge(ctx context.Context, seed string) (Answer[Merged], error) {
	return change[Merged](ctx, c, "/v1/clusters/"+url.PathEscape(seed)+"/merge", "")
}
