package api

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node/status"
)

type flushedNode struct {
	fake.Node
	err     error
	flushes int
}

func (n *flushedNode) Flush(ctx context.Context) error {
	n.flushes++
	return cmp.Or(ctx.Err(), n.err)
}

func TestOnlyFlushStartsARead(t *testing.T) {
	for path, want := range map[string]int{
		"/v1/status?flush=1": 1, "/v1/status?flush=0": 0, "/v1/status": 0, "/v1/status?within=1s": 0,
		"/": 0, "/metrics": 0, "/healthz": 0, "/readyz": 0, "/fitz": 0,
	} {
		n := new(flushedNode)
		newMux(n, nil).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil))
		if n.flushes != want {
			t.Errorf("%s has started %d reads, want %d", path, n.flushes, want)
		}
	}
}

func TestLeaveWaitsForTheRead(t *testing.T) {
	for name, c := range map[string]struct {
		ctx    context.Context
		err    error
		leaves bool
	}{
		"read":        {t.Context(), nil, true},
		"unreadable":  {t.Context(), errors.New("the kernel refuses"), true},
		"interrupted": {cancelled(t), nil, false},
	} {
		n, left, w := &flushedNode{err: c.err}, false, httptest.NewRecorder()
		s := NewServer(n, nil, func() { left = n.flushes == 1 }, Config{}, time.Now, slog.New(slog.DiscardHandler))
		s.leaveNow(w, httptest.NewRequestWithContext(c.ctx, http.MethodPost, "/v1/leave", nil))
		if left != c.leaves || (w.Code == http.StatusOK) != c.leaves {
			t.Errorf("%s: left after one read is %t, and the answer is %d %s", name, left, w.Code, w.Body)
		}
	}
}

func TestLastOfLayoutLeavesOnlyByForce(t *testing.T) {
	n := fake.Node{State: fake.Well()}
	n.State.Maps[0].LastOfLayout = true
	wantLeaveOnlyByForce(t, n)
}

func TestHolderLeavesOnlyByForce(t *testing.T) {
	n := fake.Node{State: fake.Well()}
	n.State.Maps[0].Hold = new(status.Hold)
	n.State.Maps[0].MembersAlive = 2
	wantLeaveOnlyByForce(t, n)
}

func wantLeaveOnlyByForce(t *testing.T, n fake.Node) {
	t.Helper()
	for target, want := range map[string]int{"/v1/leave": http.StatusConflict, "/v1/leave?force=1": http.StatusOK} {
		left, w := false, httptest.NewRecorder()
		s := NewServer(n, nil, func() { left = true }, Config{}, time.Now, slog.New(slog.DiscardHandler))
		s.leaveNow(w, httptest.NewRequest(http.MethodPost, target, nil))
		if w.Code != want || left != (want == http.StatusOK) {
			t.Errorf("%s: left is %t, and the answer is %d %s", target, left, w.Code, w.Body)
		}
	}
}
