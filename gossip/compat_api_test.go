package gossip

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/gossip/wire"
	"github.com/mapgossip/mapgossip/internal/survey"
	"github.com/mapgossip/mapgossip/internal/throttle"
)

// A remote audit (AskSurvey) has no time limit, and is cancelled when its caller stops waiting.
func TestSurvey(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, _ := w.three(nil)
		if _, err := a.AskSurvey(t.Context(), "b", wire.SurveyAsk{}); !errors.Is(err, ErrEarlierRelease) {
			t.Errorf("without an answerer: %v", err)
		}
		ended := make(chan error, 2)
		b.OnSurvey(func(ctx context.Context, ask wire.SurveyAsk) (wire.Survey, error) {
			err := throttle.Sleep(ctx, 10*survey.AbandonAfter)
			ended <- err
			return wire.Survey{Shared: []string{ask.Pin}}, err
		})
		if s, err := a.AskSurvey(t.Context(), "b", wire.SurveyAsk{Pin: "/pin"}); err != nil || len(s.Shared) != 1 || <-ended != nil {
			t.Errorf("%+v, %v", s, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), wire.AskTimeout)
		defer cancel()
		if _, err := a.AskSurvey(ctx, "b", wire.SurveyAsk{}); err == nil || <-ended == nil {
			t.Errorf("an abandoned survey goes on: %v", err)
		}
	})
}

// A remote audit (AskSurvey) succeeds even if the audited member stalls and misses one poll.
func TestSurveyOfBusyMember(t *testing.T) {
	virtual(t, lan, func(t *testing.T, w *world) {
		a, b, _ := w.three(nil)
		b.OnSurvey(func(context.Context, wire.SurveyAsk) (wire.Survey, error) { return wire.Survey{}, nil })
		w.net.Stall(addrB)
		time.AfterFunc(wire.AskTimeout+time.Second, func() { w.net.Resume(addrB) })
		if _, err := a.AskSurvey(t.Context(), "b", wire.SurveyAsk{}); err != nil {
			t.Error(err)
		}
	})
}
