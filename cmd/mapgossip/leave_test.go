package main

import (
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

// leavingAgent accepts the command leave, and then answers each request in a way of the test's choice.
type leavingAgent struct {
	server *http.Server
	left   atomic.Bool
	polls  atomic.Int32 // polls counts the requests after the command.
}

// startLeaving serves a leavingAgent at an endpoint. after answers the requests after the command.
func startLeaving(t *testing.T, at api.Endpoint, after func(*leavingAgent, http.ResponseWriter, *http.Request)) *leavingAgent {
	t.Helper()
	listener, err := at.Listen("http")
	if err != nil {
		t.Fatal(err)
	}
	a := &leavingAgent{}
	a.server = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a.left.Load() {
			a.polls.Add(1)
			after(a, w, r)
			return
		}
		a.left.Store(r.URL.Path == "/v1/leave")
		keepsRunning(a, w, r)
	})}
	go func() { _ = a.server.Serve(listener) }()
	t.Cleanup(func() { _ = a.server.Close() })
	return a
}

func socketEndpoint(t *testing.T) api.Endpoint {
	return api.Endpoint{Network: "unix", Address: filepath.Join(t.TempDir(), "http")}
}

func keepsRunning(_ *leavingAgent, w http.ResponseWriter, r *http.Request) {
	newMux(fake.Node{State: fake.Well()}).ServeHTTP(w, r)
}

func hangsUp(*leavingAgent, http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }

// TestLeaveAwaitsEnd checks that leave goes on polling through answers and errors, until the end is proven.
func TestLeaveAwaitsEnd(t *testing.T) {
	const lastPoll = 3
	ends := func(a *leavingAgent, _ http.ResponseWriter, _ *http.Request) { _ = a.server.Close() }
	isRestarted := func(_ *leavingAgent, w http.ResponseWriter, r *http.Request) {
		status := fake.Well()
		status.Started = status.Started.Add(time.Millisecond)
		newMux(fake.Node{State: status}).ServeHTTP(w, r)
	}
	for name, test := range map[string]struct {
		at  api.Endpoint
		end func(*leavingAgent, http.ResponseWriter, *http.Request)
	}{
		"missing socket":     {socketEndpoint(t), ends},
		"refused connection": {api.Endpoint{Network: "tcp", Address: agenttest.FreeAddress(t)}, ends},
		"another run":        {socketEndpoint(t), isRestarted},
	} {
		for _, format := range []string{"table", "json"} {
			t.Run(name+"/"+format, func(t *testing.T) {
				agent := startLeaving(t, test.at, func(a *leavingAgent, w http.ResponseWriter, r *http.Request) {
					switch a.polls.Load() {
					case 1:
						keepsRunning(a, w, r)
					case 2:
						hangsUp(a, w, r)
					default:
						test.end(a, w, r)
					}
				})
				r := invoke(t, nil, "leave", "--http", test.at.String(), "-o", format)
				if polls := agent.polls.Load(); polls < lastPoll {
					t.Errorf("leave has returned after %d polls, while the agent still ran", polls)
				}
				if format == "json" {
					wantResult(t, r, result{exitOK, "{\n  \"leaving\": true\n}\n", ""})
					return
				}
				golden(t, "leave.txt", r.stdout)
				wantResult(t, r, result{exitOK, r.stdout, ""})
			})
		}
	}
}

// TestLeaveFailsWithoutEnd checks that neither an answer nor just any error passes for the agent's end.
func TestLeaveFailsWithoutEnd(t *testing.T) {
	need.Long(t)
	for cause, after := range map[string]func(*leavingAgent, http.ResponseWriter, *http.Request){
		"still answers": keepsRunning,
		"hung up":       hangsUp,
		"no answer":     func(_ *leavingAgent, _ http.ResponseWriter, r *http.Request) { <-r.Context().Done() },
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			at := socketEndpoint(t)
			startLeaving(t, at, after)
			r := invoke(t, nil, "leave", "--http", at.String())
			if r.code != exitFailed || r.stdout != "" || !strings.Contains(r.stderr, cause) || !strings.Contains(r.stderr, "its process") {
				t.Errorf("%+v, want a failure that says %q and what to do", r, cause)
			}
		})
	}
}
