package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/mapgossip/mapgossip/node"
)

// handoverNode is a Node that can hand the traffic over to another member.
type handoverNode interface {
	Handover(ctx context.Context, member string) (node.HandoverReport, error)
}

var _ handoverNode = (*node.Node)(nil)

// handover ends with the request: if the client has gone, nobody moves the address.
func (s *Server) handover(w http.ResponseWriter, r *http.Request) {
	n, can := s.node.(handoverNode)
	if !can {
		answer(w, http.StatusNotImplemented, Error{"this agent does not hand over: its program must give api.NewServer a Node with the method Handover"})
		return
	}
	report, err := n.Handover(r.Context(), r.PathValue("node"))
	if err != nil {
		refuse(w, err, http.StatusConflict)
		return
	}
	answer(w, http.StatusOK, report)
}

// Handover makes a member active in place of the agent, and returns when the address may move: see
// node.Node.Handover. It takes up to 11 minutes. If ctx ends before the last step, the agent stays
// active.
func (c Client) Handover(ctx context.Context, member string) (Answer[node.HandoverReport], error) {
	a, err := ask[node.HandoverReport](ctx, c, http.MethodPost, "/v1/members/"+url.PathEscape(member)+"/handover", "", workTimeout)
	if err != nil && !errors.As(err, new(refusal)) {
		err = fmt.Errorf("%w\nleave the address where it is; when the agent answers, 'mapgossip members' shows which host is active", err)
	}
	return a, err
}
