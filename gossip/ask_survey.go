package gossip

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
)

const (
	// An ask waits so long for its survey, and is then repeated. So a survey has no time limit.
	surveyPoll = askTimeout / 3
	// Each side gives a survey up if the other one is silent for so long.
	surveyAbandoned = 4 * askTimeout
	maxSurveys      = 16
)

// SurveyFunc answers an AskSurvey. It may take long, and must return soon after ctx ends.
type SurveyFunc func(ctx context.Context, ask wire.SurveyAsk) (wire.Survey, error)

// surveys are those that this member works on for others.
type surveys struct {
	mu      sync.Mutex
	answer  SurveyFunc
	running map[wire.SurveyAsk]*survey
}

type survey struct {
	abandon *time.Timer
	end     func()
	done    chan struct{} // closed when result and err are set
	result  wire.Survey
	err     error
}

// OnSurvey sets who answers AskSurvey. Until then, this member answers as an earlier release does.
func (c *Cluster) OnSurvey(answer SurveyFunc) {
	s := &c.queries.surveys
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer, s.running = answer, make(map[wire.SurveyAsk]*survey)
}

// AskSurvey asks a living member about its kernel maps, and waits for as long as the member says that it is
// reading. Errors include ErrNotAlive and ErrEarlierRelease.
func (c *Cluster) AskSurvey(ctx context.Context, node string, ask wire.SurveyAsk) (wire.Survey, error) {
	p := c.latestPeer(node)
	if p == nil {
		return wire.Survey{}, ErrNotAlive
	}
	ask.ID = p.random.Uint64()
	for heard := time.Now(); ; {
		body, err := c.queries.ask(ctx, p, wire.AskSurvey, ask.Encode())
		if errors.Is(err, errNoAnswer) && time.Since(heard) < surveyAbandoned { // a busy member misses a poll
			continue
		} else if err != nil {
			return wire.Survey{}, err
		}
		heard = time.Now()
		if s, err := wire.DecodeSurvey(body); err != nil || !s.Busy {
			return s, err
		}
	}
}

func (q *queries) replySurvey(ctx context.Context, p *peer, body []byte) (reply []byte, known bool, err error) {
	ask, err := wire.DecodeSurveyAsk(body)
	if err != nil {
		return nil, true, err
	}
	s, err := q.surveyFor(p, ask)
	if s == nil {
		return nil, err != nil, err
	}
	select {
	case <-s.done:
		s.end()
		return s.result.Encode(), true, s.err
	case <-time.After(surveyPoll):
	case <-ctx.Done():
	}
	return wire.Survey{Busy: true}.Encode(), true, nil
}

// surveyFor returns the survey of an ask, and starts it if the ask is new. It returns nothing before OnSurvey.
func (q *queries) surveyFor(p *peer, ask wire.SurveyAsk) (*survey, error) {
	all := &q.surveys
	all.mu.Lock()
	defer all.mu.Unlock()
	switch s := all.running[ask]; {
	case s != nil:
		s.abandon.Reset(surveyAbandoned)
		return s, nil
	case all.answer == nil:
		return nil, nil
	case len(all.running) >= maxSurveys:
		return nil, errors.New("it reads maps for other rehearsals: ask again")
	}
	ctx, cancel := context.WithCancel(p.ctx)
	s, answer := &survey{done: make(chan struct{})}, all.answer
	s.end = func() {
		cancel()
		all.mu.Lock()
		defer all.mu.Unlock()
		s.abandon.Stop()
		delete(all.running, ask)
	}
	s.abandon, all.running[ask] = time.AfterFunc(surveyAbandoned, s.end), s
	q.life.launch(func() {
		defer close(s.done)
		s.result, s.err = answer(ctx, ask)
	})
	return s, nil
}
