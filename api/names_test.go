package api

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func httptestRequest(t *testing.T, method, path string) *http.Request {
	return httptest.NewRequestWithContext(t.Context(), method, "http://localhost"+path, nil)
}

// record returns what h answers to r, or an empty recorder without h.
func record(h http.Handler, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	if h != nil {
		h.ServeHTTP(w, r)
	}
	return w
}

// TestNames compares the JSON names of all answers and the names of all metrics with
// testdata/names.txt. They are a contract: lines may be added, but none may go.
func TestNames(t *testing.T) {
	var lines []string
	for _, a := range []struct {
		path  string
		value any
	}{
		{"/healthz, /readyz", Health{}},
		{"/v1/status", Status{}},
		{"/v1/members", Members{}},
		{"/v1/maps", Maps{}},
		{"/v1/maps/NAME", Map{}},
		{"/v1/maps/NAME/entries, a line", node.Entry{}},
		{"/v1/maps/NAME/entries/KEY", node.Entry{}},
		{"/v1/maps/NAME/entries/KEY/members", Copies{}},
		{"/v1/maps/NAME/entries/KEY/history", node.History{}},
		{"/v1/maps/NAME/undo", node.UndoReport{}},
		{"/v1/maps/NAME/search", status.Page{}},
		{"/v1/maps/NAME/watch, an event", node.Change{}},
		{"/v1/maps/NAME/entries?typed=1, a line", inspect.TypedEntry{}},
		{"/v1/maps/NAME/watch?typed=1, an event", inspect.TypedChange{}},
		{"/v1/maps/NAME/watch?present=1, the event listed", inspect.Listed{}},
		{"/v1/maps/NAME/watch?present=1, the event lost", inspect.Lost{}},
		{"/v1/maps/NAME/recent", Recent{}},
		{"/v1/maps/NAME/diff, a line", node.Difference{}},
		{"/v1/maps/NAME/diff?typed=1, a line", inspect.TypedDifference{}},
		{"/v1/maps/NAME/search?typed=1", inspect.TypedPage{}},
		{"/v1/rehearsal", Rehearsals{}},
		{"/v1/survey", node.Survey{}},
		{"/v1/convergence", Views{}},
		{"/v1/keys", Keys{}},
		{"POST /v1/maps/NAME/scan", node.ScanReport{}},
		{"POST /v1/maps/NAME/put, delete, load", node.WriteReport{}},
		{"POST /v1/roles/ROLE", Roles{}},
		{"POST /v1/members/NODE/handover", node.HandoverReport{}},
		{"POST /v1/sync", Synced{}},
		{"POST /v1/leave", Leaving{}},
		{"POST /v1/members/NODE/remove", Removed{}},
		{"POST /v1/keys/...", Keys{}},
		{"errors, and the last of a stream that failed", Error{}},
	} {
		lines = append(lines, a.path)
		lines = append(lines, jsonNames(t, "  ", reflect.TypeOf(a.value), nil)...)
	}
	lines = append(lines, "/v1/config")
	for f := range reflect.TypeFor[Config]().Fields() {
		lines = append(lines, "  "+f.Tag.Get("json"))
	}
	lines = append(lines, jsonNames(t, "  keyring.", reflect.TypeOf(Keyring{}), nil)...)
	lines = append(lines, "/metrics")
	for _, name := range metricNames(t) {
		lines = append(lines, "  "+name)
	}
	golden(t, "names.txt", strings.Join(lines, "\n")+"\n")
}

// metricNames returns the metrics of the Node, from testdata/metrics.txt, and those of
// the Server.
func metricNames(t *testing.T) (names []string) {
	t.Helper()
	text, err := os.ReadFile("testdata/metrics.txt")
	if err != nil {
		t.Fatal(err)
	}
	own := record(newMux(fake.Node{}, nil), httptestRequest(t, http.MethodGet, "/metrics")).Body.String()
	for line := range strings.Lines(string(text) + own) {
		if name := regexp.MustCompile(`^mapgossip_[a-z_]+`).FindString(line); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// jsonNames returns a line for each field below a type. A type within itself has its
// names once.
func jsonNames(t *testing.T, prefix string, of reflect.Type, within []reflect.Type) (lines []string) {
	for of.Kind() == reflect.Pointer || of.Kind() == reflect.Slice {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct || of == reflect.TypeFor[time.Time]() || slices.Contains(within, of) {
		return nil
	}
	within = append(slices.Clone(within), of)
	for f := range of.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous && name == "" {
			lines = append(lines, jsonNames(t, prefix, f.Type, within)...)
			continue
		}
		if !f.IsExported() || name == "-" { // JSON does not have it.
			continue
		}
		if !regexp.MustCompile(`^[a-z][a-z0-9_]*$`).MatchString(name) {
			t.Errorf("%s.%s has the JSON name %q: want lower case and _", of, f.Name, name)
		}
		list := ""
		isSlice := f.Type.Kind() == reflect.Slice && f.Type != reflect.TypeFor[json.RawMessage]()
		if isSlice || f.Type == reflect.TypeFor[status.Severity]() {
			list = "[]"
		}
		lines = append(lines, prefix+name+list)
		lines = append(lines, jsonNames(t, prefix+name+list+".", f.Type, within)...)
	}
	return lines
}

func TestMetrics(t *testing.T) {
	w := get(t, fake.Node{}, http.MethodGet, "/metrics")
	for _, name := range []string{"mapgossip_http_connections 0", "mapgossip_http_watchers 0", "mapgossip_http_connections_refused_total 0",
		"mapgossip_http_requests_refused_total 0", "go_goroutines ", "process_open_fds "} {
		if !strings.Contains(w.Body.String(), "\n"+name) {
			t.Errorf("/metrics (%s) has no %s", fmt.Sprint(w.Code, w.Header()), name)
		}
	}
}
