package page

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"reflect"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/node"
)

// patience limits each wait. It is generous, because a busy machine is slow.
const patience = 5 * time.Minute

// strangerUID is a user who is neither root nor the user of the tests.
const strangerUID = 47110

// calledBy makes the server take each request for one of that user. A test without privileges cannot
// connect as another user, and package api offers no way to forge one, so calledBy sets a private field.
func calledBy(uid uint32, s *api.Server) *api.Server {
	field := reflect.ValueOf(s).Elem().FieldByName("callerOf")
	callerOf := func(*http.Request) access.Caller { return access.Caller{UID: uid, Known: true} }
	reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Set(reflect.ValueOf(callerOf))
	return s
}

// handlerOf returns the HTTP handler of an agent around n, whose callers are all root.
func handlerOf(n api.Node, now func() time.Time) http.Handler {
	return calledBy(0, api.NewServer(n, nil, func() {}, api.Config{}, now, slog.New(slog.DiscardHandler))).Handler
}

// tellingNode has the status of an agentFake.
type tellingNode struct {
	fake.Node
	agent *agentFake
}

func (n tellingNode) Status(context.Context) (node.Status, error) { return n.agent.tell(), nil }

// answer writes value as JSON.
func answer(w http.ResponseWriter, code int, value any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(value) // The write fails if the browser has gone.
}
