package api

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"time"

	"github.com/mapgossip/mapgossip/internal/sched/fanout"
)

// A request that queries every member takes as long as the cluster is large. So its time limit
// restarts with each member's answer, in the server and in the Client. A client that sends
// progressHeader gets interim responses, 102 Processing, in which that header has "DONE/TOTAL". The
// final response is the same for all clients.
const progressHeader = "Mapgossip-Progress"

// withPatience returns a context that ends when limit has passed since the last call of renew.
func withPatience(ctx context.Context, limit time.Duration) (_ context.Context, renew, cancel func()) {
	ctx, end := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit, func() { end(context.DeadlineExceeded) })
	return ctx, func() { timer.Reset(limit) }, func() { timer.Stop(); end(nil) }
}

// progressing gives the node limit for each step of its progress. h must not write to the response
// while the node works.
func progressing(limit time.Duration, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, renew, cancel := withPatience(r.Context(), limit)
		defer cancel()
		extend := func() { // A connection without deadlines has no timeouts either.
			_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(limit + writeTimeout))
		}
		extend()
		wanted := r.Header.Get(progressHeader) != "" && r.ProtoAtLeast(1, 1)
		sent := time.Now()
		h(w, r.WithContext(fanout.Observe(ctx, func(p fanout.Progress) {
			renew()
			extend()
			if wanted && time.Since(sent) >= progressPause {
				sent = time.Now()
				w.Header().Set(progressHeader, fmt.Sprintf("%d/%d", p.Done, p.Total))
				w.WriteHeader(http.StatusProcessing)
				w.Header().Del(progressHeader)
			}
		})))
	}
}

// followProgress returns a context for a request of a Client. The context passes the agent's progress
// to its observer, and ends when the agent has reported none for limit.
func followProgress(ctx context.Context, limit time.Duration) (_ context.Context, cancel func()) {
	ctx, renew, cancel := withPatience(ctx, limit)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{Got1xxResponse: func(_ int, header textproto.MIMEHeader) error {
		var p fanout.Progress
		if _, err := fmt.Sscanf(header.Get(progressHeader), "%d/%d", &p.Done, &p.Total); err == nil {
			renew()
			fanout.Report(ctx, p)
		}
		return nil
	}}), cancel
}
