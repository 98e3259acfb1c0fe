package api

import (
	"context"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

const (
	recentChanges = 100
	recentLinger  = 90 * time.Second // A hidden tab of a browser may poll only once a minute.
)

// Recent answers /v1/maps/NAME/recent. The page polls that route in place of a watch, because all
// tabs of a browser share six connections to a host.
type Recent struct {
	Since   time.Time     `json:"since"`   // Since is when the agent began to collect the changes.
	Count   uint64        `json:"count"`   // Count is the number of changes since then.
	Changes []node.Change `json:"changes"` // Changes has the last of them, oldest first.
}

// A tail collects the changes of one map for all clients, until none has polled for recentLinger.
type tail struct {
	idle  *time.Timer
	begun chan struct{} // begun is closed once the tail collects, or has failed.

	mu     sync.Mutex
	recent Recent
	err    error
}

// recent answers with the newest changes of a map. The parameter after is the Count of an earlier answer.
func (s *Server) recent(w http.ResponseWriter, r *http.Request) {
	text := r.URL.Query().Get("after")
	after, err := strconv.ParseUint(text, 10, 64)
	if err != nil && text != "" {
		answer(w, http.StatusBadRequest, Error{"after=" + text + ": want the count of an earlier answer"})
		return
	}
	t := s.tailOf(r.PathValue("name"))
	select {
	case <-t.begun:
	case <-r.Context().Done():
		answerOr(w, nil, r.Context().Err())
		return
	}
	t.mu.Lock()
	recent, err := t.recent, t.err
	t.mu.Unlock()
	kept := uint64(len(recent.Changes))
	unseen := recent.Count - min(after, recent.Count)
	recent.Changes = recent.Changes[kept-min(unseen, kept):]
	answerOr(w, recent, err)
}

// tailOf returns the tail of a map, which it starts or keeps alive.
func (s *Server) tailOf(mapName string) *tail {
	s.tailsMu.Lock()
	defer s.tailsMu.Unlock()
	if t := s.tails[mapName]; t != nil {
		t.idle.Reset(recentLinger)
		return t
	}
	ctx, cancel := context.WithCancel(s.ending)
	t := &tail{idle: time.AfterFunc(recentLinger, cancel), begun: make(chan struct{}), recent: Recent{Since: s.now(), Changes: []node.Change{}}}
	s.tails[mapName] = t
	go func() {
		defer cancel()
		t.collect(ctx, s.node, mapName)
		s.tailsMu.Lock()
		defer s.tailsMu.Unlock()
		delete(s.tails, mapName)
	}()
	return t
}

// collect follows the map until ctx ends or the map is gone.
func (t *tail) collect(ctx context.Context, n Node, mapName string) {
	begin := sync.OnceFunc(func() { close(t.begun) })
	defer begin()
	first := func() error {
		begin()
		return nil
	}
	err := n.FollowAfter(ctx, mapName, first, func(c node.Change) error {
		t.mu.Lock()
		defer t.mu.Unlock()
		// Only appending leaves the slices intact that answers in progress still read.
		changes := append(t.recent.Changes, c)
		t.recent.Changes = changes[max(0, len(changes)-recentChanges):]
		t.recent.Count += 1 + c.Lost
		return nil
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.err = err
}
