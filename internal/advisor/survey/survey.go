// Package survey lets a failover rehearsal read the kernel maps of another member. Such a remote
// read is a survey.
//
// Reading a large map takes longer than one query may. So the first query starts a job on the other
// member, and the caller repeats the query until the answer is no longer "busy". A survey thus has
// no time limit, but each side abandons it when the other side falls silent.
package survey

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/wire"
)

const (
	// AbandonAfter is how long either side tolerates the other side's silence.
	AbandonAfter = 4 * wire.AskTimeout
	// pollWait is how long a query waits for its job before the answer is "busy".
	pollWait = wire.AskTimeout / 3
	// maxJobs limits the surveys that one member runs for all others together.
	maxJobs = 16
)

// Member is the other side of a survey. gossip.Remote implements it.
type Member interface {
	Query(ctx context.Context, kind wire.AskKind, body []byte) ([]byte, error)
	NewID() uint64
	Go(work func(context.Context)) (cancel func())
}

// Func reads this host's kernel maps. It may take long, and must return soon after ctx ends.
type Func func(ctx context.Context, request wire.SurveyAsk) (wire.Survey, error)

// Query runs a survey on a member, and waits for as long as the member says that it is reading.
func Query(ctx context.Context, m Member, request wire.SurveyAsk) (wire.Survey, error) {
	request.ID = m.NewID()
	for answered := time.Now(); ; {
		body, err := m.Query(ctx, wire.AskSurvey, request.Encode())
		if errors.Is(err, wire.ErrNoAnswer) && time.Since(answered) < AbandonAfter {
			continue // An overloaded member may miss a poll.
		}
		if err != nil {
			return wire.Survey{}, err
		}
		answered = time.Now()
		if s, err := wire.DecodeSurvey(body); err != nil || !s.Busy {
			return s, err
		}
	}
}

// Handler returns the handler for wire.AskSurvey, which calls read once for each survey.
func Handler[M Member](read Func) func(ctx context.Context, from M, body []byte) ([]byte, error) {
	s := &server{read: read, jobs: make(map[wire.SurveyAsk]*job)}
	return func(ctx context.Context, from M, body []byte) ([]byte, error) {
		request, err := wire.DecodeSurveyAsk(body)
		if err != nil {
			return nil, err
		}
		j, err := s.jobFor(from, request)
		if err != nil {
			return nil, err
		}
		select {
		case <-j.done:
			s.remove(request, j)
			return j.result.Encode(), j.err
		case <-time.After(pollWait):
		case <-ctx.Done():
		}
		return wire.Survey{Busy: true}.Encode(), nil
	}
}

type server struct {
	read Func

	mu   sync.Mutex
	jobs map[wire.SurveyAsk]*job
}

type job struct {
	abandon *time.Timer
	cancel  func()
	done    chan struct{} // done is closed when result and err are set.
	result  wire.Survey
	err     error
}

// jobFor starts the job for a new request. For a repeated request, it keeps the existing job alive.
func (s *server) jobFor(from Member, request wire.SurveyAsk) (*job, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if j := s.jobs[request]; j != nil {
		j.abandon.Reset(AbandonAfter)
		return j, nil
	}
	if len(s.jobs) >= maxJobs {
		return nil, errors.New("it reads maps for other rehearsals: ask again")
	}
	j := &job{done: make(chan struct{})}
	j.abandon = time.AfterFunc(AbandonAfter, func() { s.remove(request, j) })
	j.cancel = from.Go(func(ctx context.Context) {
		defer close(j.done)
		j.result, j.err = s.read(ctx, request)
	})
	s.jobs[request] = j
	return j, nil
}

func (s *server) remove(request wire.SurveyAsk, j *job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	j.cancel()
	j.abandon.Stop()
	delete(s.jobs, request)
}
