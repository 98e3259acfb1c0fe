package api

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/sched/fanout"
	"github.com/mapgossip/mapgossip/node"
)

// crowdedNode takes a pause for each of its members' views.
type crowdedNode struct {
	fake.Node
	pauses []time.Duration
}

func (n crowdedNode) Views(ctx context.Context) ([]node.View, error) {
	fanout.Each(ctx, n.pauses, 1, func(_ int, pause time.Duration) {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
		}
	})
	return make([]node.View, len(n.pauses)), context.Cause(ctx)
}

func (n crowdedNode) ViewsOf(ctx context.Context, _ int, _ ...string) ([]node.View, error) {
	return n.Views(ctx)
}

// A query of all members may outlast every timeout while it makes progress, but not without.
func TestProgressExtendsTheLimits(t *testing.T) {
	steady := make([]time.Duration, 40)
	for i := range steady {
		steady[i] = 3 * time.Second
	}
	for name, test := range map[string]struct {
		pauses []time.Duration
		follow bool
		code   int
	}{
		"a client that follows": {steady, true, http.StatusOK},
		"any other client":      {steady, false, http.StatusOK},
		"a stuck agent":         {[]time.Duration{time.Second, time.Hour}, true, http.StatusServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, listener := NewServer(crowdedNode{pauses: test.pauses}, nil, nil, Config{}, fake.Now, slog.New(slog.DiscardHandler)), newWire()
				go server.Run(listener)
				defer server.Stop()
				if !test.follow {
					conn, response := listener.request(t, http.MethodGet, "/v1/convergence")
					defer conn.Close()
					if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode != test.code {
						t.Errorf("the first response is %s: %v", response.Status, err)
					}
					return
				}
				reports := 0
				ctx, cancel := followProgress(fanout.Observe(t.Context(), func(fanout.Progress) { reports++ }), askTimeout)
				defer cancel()
				request := httptest.NewRequestWithContext(ctx, http.MethodGet, "http://localhost/v1/convergence", nil)
				request.Header.Set(progressHeader, "1")
				transport := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) { return listener.dial("127.0.0.1:99"), nil }}
				response, err := transport.RoundTrip(request)
				if err != nil {
					t.Fatal(err)
				}
				defer response.Body.Close()
				body, _ := io.ReadAll(response.Body)
				if stuck := strings.Contains(string(body), "no answer in time"); response.StatusCode != test.code || stuck != (test.code != http.StatusOK) || reports != len(test.pauses) {
					t.Errorf("%s after %d reports: %.200s", response.Status, reports, body)
				}
			})
		})
	}
}

func TestClientReceivesProgress(t *testing.T) {
	server := httptest.NewServer(newMux(crowdedNode{pauses: []time.Duration{progressPause}}, nil))
	defer server.Close()
	var last fanout.Progress
	ctx := fanout.Observe(t.Context(), func(p fanout.Progress) { last = p })
	a, err := Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}.ViewsOf(ctx, 0)
	if err != nil || len(a.Value.Members) != 1 || last != (fanout.Progress{Done: 1, Total: 1}) {
		t.Errorf("%+v after the progress %+v: %v", a.Value, last, err)
	}
}
