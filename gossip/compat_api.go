package gossip

import (
	"context"

	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/survey"
)

// This file keeps names that release 54675af2 exported. The agent does not use them.

// HandoverFunc answers a handover request from the member with the node ID from. It must return
// soon after ctx ends.
//
// Deprecated: Use [Cluster.Handle].
type HandoverFunc func(ctx context.Context, from string, ask wire.HandoverAsk) (wire.HandoverState, error)

// OnHandover registers the handler for AskHandover requests.
//
// Deprecated: Use [Cluster.Handle].
func (c *Cluster) OnHandover(answer HandoverFunc) {
	c.Handle(wire.AskHandover, func(ctx context.Context, from Remote, body []byte) ([]byte, error) {
		ask, err := wire.DecodeHandoverAsk(body)
		if err != nil {
			return nil, err
		}
		state, err := answer(ctx, from.Node(), ask)
		return state.Encode(), err
	})
}

// AskHandover asks a living member for one step of a handover.
//
// Deprecated: Use [Remote.Query].
func (c *Cluster) AskHandover(ctx context.Context, node string, ask wire.HandoverAsk) (wire.HandoverState, error) {
	remote, err := c.Remote(node)
	if err != nil {
		return wire.HandoverState{}, err
	}
	body, err := remote.Query(ctx, wire.AskHandover, ask.Encode())
	if err != nil {
		return wire.HandoverState{}, err
	}
	return wire.DecodeHandoverState(body)
}

// SurveyFunc answers a remote audit of this host's kernel maps. It may take long, but must return
// soon after ctx ends.
//
// Deprecated: Use [Cluster.Handle].
type SurveyFunc func(ctx context.Context, ask wire.SurveyAsk) (wire.Survey, error)

// OnSurvey registers the handler for AskSurvey requests.
//
// Deprecated: Use [Cluster.Handle].
func (c *Cluster) OnSurvey(answer SurveyFunc) {
	if answer == nil {
		c.rpc.Register(wire.AskSurvey, nil)
		return
	}
	c.Handle(wire.AskSurvey, survey.Handler[Remote](survey.Func(answer)))
}

// AskSurvey asks a living member about its kernel maps, and waits while the member reads them.
//
// Deprecated: Use [Remote.Query].
func (c *Cluster) AskSurvey(ctx context.Context, node string, ask wire.SurveyAsk) (wire.Survey, error) {
	remote, err := c.Remote(node)
	if err != nil {
		return wire.Survey{}, err
	}
	return survey.Query(ctx, remote, ask)
}
