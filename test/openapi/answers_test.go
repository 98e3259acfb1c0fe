package openapi

import (
	"context"
	"encoding/json"
	"fmt"
	"mime"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// requestOf returns "METHOD PATH BODY" as a request over the unix socket.
func requestOf(ctx context.Context, request string) *http.Request {
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	ctx = context.WithValue(ctx, http.LocalAddrContextKey, &net.UnixAddr{Net: "unix"})
	r := httptest.NewRequestWithContext(ctx, method, path, strings.NewReader(body))
	r.RemoteAddr, r.Host = "@", "localhost"
	return r
}

func send(ctx context.Context, h http.Handler, request string) (w *httptest.ResponseRecorder) {
	w = httptest.NewRecorder()
	defer func() {
		if failure := recover(); failure != nil && failure != http.ErrAbortHandler { // A stream that fails aborts.
			panic(failure)
		}
	}()
	h.ServeHTTP(w, requestOf(ctx, request))
	return w
}

// A checker compares requests and answers with the file.
type checker struct {
	doc       *openapi3.T
	paths     *http.ServeMux  // paths finds the path of the file for a request.
	succeeded map[string]bool // succeeded has the operations that have answered 200.
}

func newChecker(t *testing.T) *checker {
	c := &checker{load(t), http.NewServeMux(), map[string]bool{}}
	for path := range c.doc.Paths.Map() {
		c.paths.Handle(path, http.NotFoundHandler())
	}
	for _, schema := range c.doc.Components.Schemas { // The file allows further members only for later releases.
		schema.Value.WithoutAdditionalProperties()
	}
	return c
}

// check sends each request, and wants that status and an answer as the file describes it.
func (c *checker) check(ctx context.Context, t *testing.T, h http.Handler, status int, requests ...string) {
	t.Helper()
	for _, request := range requests {
		w := send(ctx, h, request)
		if err := c.compare(requestOf(ctx, request), w); err != nil || w.Code != status {
			t.Errorf("%s: status %d, want %d: %v\n%.2000s", request, w.Code, status, err, w.Body)
		}
	}
}

func (c *checker) compare(r *http.Request, w *httptest.ResponseRecorder) error {
	_, path := c.paths.Handler(r)
	o := c.doc.Paths.Value(path).GetOperation(r.Method)
	if o == nil {
		return fmt.Errorf("the file has no such operation")
	}
	for name := range r.URL.Query() {
		if o.Parameters.GetByInAndName("query", name) == nil {
			return fmt.Errorf("the file has no parameter %s", name)
		}
	}
	response := o.Responses.Status(w.Code)
	if response == nil {
		return fmt.Errorf("the file has no such status")
	}
	for name := range w.Header() {
		isForClients := name == "Retry-After" || strings.HasPrefix(name, "Mapgossip-")
		if isForClients && response.Value.Headers[name] == nil {
			return fmt.Errorf("the file has no header %s", name)
		}
	}
	mediaType, _, _ := mime.ParseMediaType(w.Header().Get("Content-Type"))
	described := response.Value.Content.Get(mediaType)
	if described == nil {
		return fmt.Errorf("the file has no answer of type %s", mediaType)
	}
	c.succeeded[o.OperationID] = c.succeeded[o.OperationID] || w.Code == http.StatusOK
	schema := described.Schema
	if mediaType == linesType {
		schema = openapi3.NewSchema().NewRef()
		for _, ref := range described.Extensions[lineSchemas].([]any) {
			schema.Value.AnyOf = append(schema.Value.AnyOf, c.doc.Components.Schemas[strings.TrimPrefix(ref.(string), "#/components/schemas/")])
		}
	}
	if schema == nil {
		return nil
	}
	objects := objectsOf(mediaType, w.Body.String())
	if len(objects) == 0 {
		return fmt.Errorf("the answer has nothing to check")
	}
	for _, object := range objects {
		var value any
		if err := json.Unmarshal([]byte(object), &value); err != nil {
			return err
		}
		if err := schema.Value.VisitJSON(value); err != nil {
			return err
		}
	}
	return nil
}

// objectsOf returns the JSON texts in a body.
func objectsOf(mediaType, body string) (objects []string) {
	if mediaType == jsonType {
		return []string{body}
	}
	for line := range strings.Lines(body) {
		if data, is := strings.CutPrefix(line, "data: "); is || mediaType == linesType {
			objects = append(objects, data)
		}
	}
	return objects
}

// agreeing is a Node that also makes the moves for which a cluster of two has no occasion.
type agreeing struct{ fake.Node }

func (agreeing) Merge(context.Context, string) error { return nil }

func (agreeing) Handover(context.Context, string) (node.HandoverReport, error) {
	return node.HandoverReport{}, nil
}

// unfilled is a Node whose maps are not filled.
type unfilled struct{ fake.Node }

func (unfilled) Unfilled(context.Context, string) (string, error) { return "no seed has answered", nil }

func TestAnswers(t *testing.T) {
	c := newChecker(t)
	synctest.Test(t, func(t *testing.T) { checkMembers(t, c) })

	// The fake has every trouble at once, so it fills the members that a healthy cluster leaves empty.
	ctx, sick := t.Context(), handlerOf(agreeing{fake.Node{State: fake.Sick()}})
	c.check(ctx, t, sick, http.StatusServiceUnavailable, "GET /healthz", "GET /readyz", "GET /fitz")
	c.check(ctx, t, sick, http.StatusOK, "GET /v1/status", "GET /v1/members", "GET /v1/maps", "GET /v1/maps/flows", "GET /v1/rehearsal", "GET /v1/convergence", "GET /v1/overview",
		"GET /v1/maps/flows/watch", "GET /v1/maps/flows/watch?typed=1", "GET /v1/maps/flows/diff?member=lb-3", "GET /v1/maps/flows/entries/01bb0600/members",
		"GET /v1/maps/flows/entries/01bb0600/history", "GET /v1/maps/flows/entries/01bb0600/history?typed=1", "POST /v1/maps/flows/undo?since=10m&by=lb-3",
		"GET /v1/maps/flows/diff?member=lb-3&typed=1", "GET /v1/maps/flows/diff?member=lb-3&array=1", "GET /v1/maps/flows/diff?member=lb-3&typed=1&array=1",
		"GET /v1/keys", "POST /v1/keys/install AAAAAAAAAAAAAAAAAAAAAA==", "POST /v1/keys/8899aabbccddeeff/use", "POST /v1/keys/8899aabbccddeeff/remove",
		"POST /v1/roles/active?map=flows", "POST /v1/members/lb-5/remove", "POST /v1/members/lb-2/handover", "POST /v1/clusters/lb-9:7946/merge",
		"GET /", "GET /page/app.js", "GET /index.txt", "GET /openapi.json",
		"GET /debug/pprof/heap", "GET /debug/pprof/cmdline", "GET /debug/pprof/symbol", "GET /debug/pprof/profile?seconds=1", "GET /debug/pprof/trace?seconds=1")

	c.check(ctx, t, handlerOf(unfilled{fake.Node{State: fake.Sick()}}), http.StatusOK, "GET /v1/maps/flows/entries?force=1", "GET /v1/maps/flows/watch")

	for path, item := range c.doc.Paths.Map() {
		for method, o := range item.Operations() {
			if !c.succeeded[o.OperationID] {
				t.Errorf("no successful answer of %s %s was checked: add a request to this test", method, path)
			}
		}
	}
}

// checkMembers checks the answers of a real Node in a cluster of two.
func checkMembers(t *testing.T, c *checker) {
	rig := nodetest.New(t, 1, nodetest.LAN)
	a, b := rig.StartHost(0), rig.StartHost(1)
	b.Write(t, 1, 10)
	rig.Converge(t, time.Minute)
	ctx, h := t.Context(), handlerOf(a.Node)
	maps, err := a.Maps(ctx)
	if err != nil {
		t.Fatal(err)
	}
	const key = "0x0a00000000000001"
	m, other := "/v1/maps/"+maps[0].Name, b.Node.Config().Node

	c.check(ctx, t, h, http.StatusOK,
		"POST "+m+`/put?wait=1m {"key": "`+key+`", "value": 7}`, "POST "+m+"/put?key="+key+"&value="+key, "POST "+m+`/delete?wait=1m {"key": 5}`,
		"POST "+m+`/load?typed=true&wait=1m [{"key": 6, "value": 7}]`, "POST "+m+"/load?progress=1&dry_run=1&value="+key+" "+key,
		"POST "+m+"/scan", "POST /v1/sync",
		"GET /healthz", "GET /readyz?rollout", "GET /fitz", "GET /metrics", "GET /v1/status?within=1s&flush=true", "GET /v1/members", "GET /v1/maps", "GET /v1/config",
		"GET /v1/convergence", "GET /v1/convergence?rows=0&member="+other, "GET /v1/overview", "GET /v1/rehearsal", "GET /v1/survey?member="+other+"&pin="+maps[0].Target,
		"GET "+m, "GET "+m+"/entries?tombstones=1", "GET "+m+"/entries?tombstones=1&typed=1", "GET "+m+"/search?limit=1", "GET "+m+"/recent?after=0",
		"GET "+m+"/entries?array=1", "GET "+m+"/entries?array=1&typed=1", "GET "+m+"/search?typed=1", "POST "+m+`/load?delete=1 [{"key": 6}]`,
		"GET "+m+"/entries/"+key, "GET "+m+"/entries/"+key+"?typed=1", "GET "+m+"/entries/"+key+"/members",
		"GET "+m+"/entries/"+key+"/0xffffffffffffffff?typed=1", "GET "+m+"/entries/"+key+"/0xffffffffffffffff/members", "GET "+m+"/entries/"+key+"/0xffffffffffffffff/history")
	for _, query := range []string{"present=1", "present=1&typed=1"} {
		watching, cancel := context.WithTimeout(ctx, time.Minute)
		time.AfterFunc(time.Second, func() { b.Write(t, 1, len(query)) })
		c.check(watching, t, h, http.StatusOK, "GET "+m+"/watch?"+query)
		cancel()
	}
	c.check(ctx, t, h, http.StatusNotFound, "GET /v1/maps/none", "GET "+m+"/entries/0xffffffffffffffff")
	c.check(ctx, t, h, http.StatusBadRequest, "POST "+m+`/put {"key": {}}`, "GET "+m+"/diff")
	c.check(ctx, t, h, http.StatusOK, "POST /v1/leave")
}

func TestCheckerRefusesOtherAnswers(t *testing.T) {
	c := newChecker(t)
	for body, right := range map[string]bool{`{"members": []}`: true, `{}`: false, `{"members": 1}`: false, `{"members": [], "more": 1}`: false, `{"members": [{}]}`: false} {
		w := httptest.NewRecorder()
		w.Header().Set("Content-Type", jsonType)
		fmt.Fprint(w, body)
		if err := c.compare(requestOf(t.Context(), "GET /v1/members"), w); (err == nil) != right {
			t.Errorf("%s: %v", body, err)
		}
	}
}
