package api

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/operator/edit"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// ruleLayouts returns a key of 64 bits, and a struct with two members of these names.
func ruleLayouts(first, second string) (key, value layout.Layout) {
	u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
	return layout.Layout{Kind: layout.Int, Bytes: 8},
		layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: first, Layout: u32}, {Name: second, Offset: 32, Layout: u32}}}
}

// typedCluster returns two members whose map has ruleLayouts, and the path of that map.
func typedCluster(t *testing.T) (rig *nodetest.Rig, a, b *nodetest.Member, path string) {
	rig = nodetest.New(t, 1, nodetest.LAN)
	for i := range 2 {
		config, kernel, m := rig.Prepare(i, mapwatch.Shape{MaxEntries: 20_000})
		m.SetLayouts(ruleLayouts("rate", "burst"))
		rig.Start(config, kernel, m)
		path = "/v1/maps/" + config.Maps[0].Name
	}
	pass(time.Minute) // The members join.
	return rig, rig.Members[0], rig.Members[1], path
}

func overSocket(ctx context.Context, method, path string, body io.Reader) *http.Request {
	r := httptest.NewRequestWithContext(context.WithValue(ctx, http.LocalAddrContextKey, &net.UnixAddr{Net: "unix"}), method, path, body)
	r.RemoteAddr, r.Host = "@", clientHost
	return r
}

// wantAnswer sends "METHOD PATH BODY", and returns the answer, which must have that status and contain part.
func wantAnswer(t *testing.T, n Node, request string, status int, part string) string {
	t.Helper()
	method, rest, _ := strings.Cut(request, " ")
	path, body, _ := strings.Cut(rest, " ")
	w := here(t, n, method, path, body)
	if w.Code != status || !strings.Contains(w.Body.String(), part) {
		t.Errorf("%s: %d %s\nwant %d and %s", request, w.Code, w.Body, status, part)
	}
	return w.Body.String()
}

func TestTypedWritesAndReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, m := typedCluster(t)
		// The key has as many digits as its hex, and is beyond what a float holds.
		const key = "9007199254740993"
		wantAnswer(t, a, "POST "+m+`/put?wait=1m {"key": "`+key+`", "value": {"rate": 5}}`, 200, `"added": 1`)
		line := wantAnswer(t, b, "GET "+m+"/entries?typed=1", 200, `{"key":"`+key+`","value":{"rate":5,"burst":0},"deleted":false`)
		dump := wantAnswer(t, b, "GET "+m+"/entries", 200, `"key":"0100000000002000"`)
		entry := wantAnswer(t, b, "GET "+m+"/entries/0x0100000000002000?typed=1", 200, `"alike": true`)
		for _, request := range []string{"/put " + entry, "/put " + line, "/load?typed=1 " + line, "/load?typed=1 [" + entry + "]", "/load " + dump, "/load " + line} {
			wantAnswer(t, b, "POST "+m+request, 200, `"renewed": 1`)
		}
		for request, part := range map[string]string{
			`/put {"key": ` + key + `, "value": {}}`:               "write it as a string",
			`/put {"key": 1, "valeu": {}}`:                         "unknown field",
			`/put {"key": 1}`:                                      "the value is empty",
			`/put {"value": {}}`:                                   "the key is missing",
			`/put {"key": 1, "value": {}, "deleted": true}`:        "send it to delete",
			`/put {"key": 1, "value": {}} {"key": 2, "value": {}}`: "text follows",
			`/put?key=1 {"value": {}}`:                             "both",
			`/put?wait=1h {"key": 1, "value": {}}`:                 "up to 10m",
			`/load?typed=1 ` + dump:                                "unknown field",
			`/load?typed=1 [{"key": 1, "value": {}}, {"key": 2}]`:  "entry 2",
		} {
			wantAnswer(t, b, "POST "+m+request, 400, part)
		}
		wantAnswer(t, b, "GET "+m+"/entries?typed=yes", 400, "want 0 or 1")
		wantAnswer(t, b, "POST "+m+"/delete?wait=1m "+line, 200, `"deleted": 1`)
		wantAnswer(t, a, "GET "+m+"/entries/0x0100000000002000?typed=1", 200, "\"value\": null,\n  \"deleted\": true")
		if content := a.Map.Content(); len(content) > 0 {
			t.Errorf("refused writes have left %v", content)
		}
	})
}

func TestQueryWinsOverBody(t *testing.T) {
	wantAnswer(t, echoEditor{}, `POST /v1/maps/m/put?key=k&value=v&strict=0 {"key": 1, "value": 2}`, 200, `"k v"`)
	wantAnswer(t, echoEditor{}, `POST /v1/maps/m/put?key=k {}`, 200, `"k "`)
	wantAnswer(t, echoEditor{}, `POST /v1/maps/m/delete?key=k anything`, 200, `"k"`)
}

func TestBodyOfWriteHasLimit(t *testing.T) {
	for _, route := range []string{"put", "delete"} {
		announced := overSocket(t.Context(), http.MethodPost, "/v1/maps/m/"+route, iotest.ErrReader(errors.New("the body was read")))
		announced.ContentLength = edit.MaxEntryBytes + 1
		chunked := overSocket(t.Context(), http.MethodPost, "/v1/maps/m/"+route, io.MultiReader(strings.NewReader(strings.Repeat(" ", edit.MaxEntryBytes+1))))
		for _, r := range []*http.Request{announced, chunked} {
			if w := record(newMux(echoEditor{}, nil), r); w.Code != http.StatusRequestEntityTooLarge || !strings.Contains(w.Body.String(), "1 MiB") {
				t.Errorf("%s of length %d: %d %s", route, r.ContentLength, w.Code, w.Body)
			}
		}
	}
}

// A form of another site can post a JSON text without a preflight.
func TestOtherSitesCannotUseTypedRoutes(t *testing.T) {
	for request, headers := range map[string]string{
		"POST put": "Origin=http://other.example", "POST delete": "Sec-Fetch-Site=cross-site Sec-Fetch-Mode=navigate", "POST load?typed=1": "Sec-Fetch-Site=same-site",
		"GET entries?typed=1": "Sec-Fetch-Site=cross-site", "GET watch?typed=1&present=1": "Sec-Fetch-Site=cross-site",
	} {
		method, route, _ := strings.Cut(request, " ")
		r := overSocket(t.Context(), method, "/v1/maps/flows/"+route, strings.NewReader(`{"key": 1, "value": 1}`))
		for header := range strings.FieldsSeq(headers) {
			name, value, _ := strings.Cut(header, "=")
			r.Header.Set(name, value)
		}
		if w := record(newMux(echoEditor{}, nil), r); w.Code != http.StatusForbidden {
			t.Errorf("%s with %s: %d %s", request, headers, w.Code, w.Body)
		}
	}
}

func TestWriteSaysWhoHasNotConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.add(8)
		c.add(1)
		pass(time.Minute)
		wantAnswer(t, a, `POST /v1/maps/flows/put?wait=1m {"key": 1, "value": 1}`, 200, `"added": 1`)
		began := time.Now()
		wantAnswer(t, a, `POST /v1/maps/flows/put?wait=1m {"key": 2, "value": 1}`, 504, "not confirmed within 1m")
		if waited := time.Since(began); waited < time.Minute || waited > time.Minute+maxPollsTime {
			t.Errorf("waited %v", waited)
		}
		wantAnswer(t, a, `POST /v1/maps/flows/load?typed=1&wait=1s {"key": 3, "value": 1}`, 504, "n1 has a kernel map that is full")
		wantAnswer(t, a, `POST /v1/maps/flows/load?typed=1&wait=1s&dry_run=1 {"key": 4, "value": 1}`, 200, `"dry_run": true`)
		if content := a.m.Content(); len(content) != 3 {
			t.Errorf("the map has %v", content)
		}
	})
}

// slowReader takes the beginning of a stream only once resume is closed.
type slowReader struct {
	*httptest.ResponseRecorder
	resume chan struct{}
}

func (r slowReader) Write(b []byte) (int, error) {
	<-r.resume
	return r.ResponseRecorder.Write(b)
}

// watchDuring calls before while a watch is stuck in its first write, and after while it runs. It returns
// the copy that the events give, and how often each event came.
func watchDuring(t *testing.T, n Node, path string, before, after func()) (values map[string]string, counts map[string]int) {
	ctx, cancel := context.WithCancel(t.Context())
	w := slowReader{httptest.NewRecorder(), make(chan struct{})}
	var watching sync.WaitGroup
	watching.Go(func() { newMux(n, nil).ServeHTTP(w, overSocket(ctx, http.MethodGet, path, nil)) })
	pass(time.Second)
	before()
	pass(5 * time.Second)
	close(w.resume)
	pass(time.Second)
	after()
	pass(time.Minute)
	cancel()
	watching.Wait()
	values, counts = map[string]string{}, map[string]int{}
	for text := range strings.SplitSeq(w.Body.String(), "\n\n") {
		name, data, isEvent := strings.Cut(strings.TrimPrefix(text, "event: "), "\ndata: ")
		if counts[name]++; !isEvent || name != "entry" && name != "change" {
			continue
		}
		var c inspect.TypedChange
		if err := json.Unmarshal([]byte(data), &c); err != nil || (name == "change") != (counts["listed"] == 1) {
			t.Fatalf("%s after %v: %v", text, counts, err)
		}
		if values[string(c.Key)] = string(c.Value); c.Deleted {
			delete(values, string(c.Key))
		}
	}
	return values, counts
}

func writeKeys(t *testing.T, m *nodetest.Member, from, to, value int) {
	for key := from; key < to; key++ {
		m.Write(t, key, value)
	}
}

func TestWatchWithPresentEntriesMissesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig, a, b, m := typedCluster(t)
		writeKeys(t, a, 0, inspect.ChunkSlots+500, 1) // The listing is stuck after its first chunk.
		rig.Converge(t, time.Minute)
		got, counts := watchDuring(t, a, m+"/watch?present=1&typed=1", func() {
			for _, from := range []int{0, inspect.ChunkSlots + 400} {
				writeKeys(t, b, from+50, from+200, 2)
				a.RemoveKeys(t, from, from+50)
			}
		}, func() { writeKeys(t, b, 40, 60, 3) })
		want := map[string]string{}
		for line := range strings.Lines(wantAnswer(t, b, "GET "+m+"/entries?typed=1", 200, "")) {
			var e inspect.TypedEntry
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				t.Fatal(err)
			}
			want[string(e.Key)] = string(e.Value)
		}
		if !maps.Equal(got, want) || counts["lost"] > 0 || counts["change"] < 400 {
			t.Errorf("the copy has %d entries, the map %d; events: %v", len(got), len(want), counts)
		}
	})
}

func TestWatchReportsLossOfTheLastWantedChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig, a, _, m := typedCluster(t)
		writeKeys(t, a, 0, 256, 1)
		rig.Converge(t, time.Minute)
		wanted := fmt.Sprintf("0x%x/0xffffffffffffff00", nodetest.Number(0))
		_, counts := watchDuring(t, a, m+"/watch?present=1&typed=1&key="+wanted, func() {
			a.Write(t, 0, 2)
			pass(time.Second)
			writeKeys(t, a, 256, 256+inspect.QueueChanges, 1)
		}, func() {})
		if counts["lost"] != 1 || counts["change"] != 0 {
			t.Errorf("events: %v", counts)
		}
	})
}

// retyped is a Node whose kernel map is replaced by one with other names after the first change.
type retyped struct {
	fake.Node
	first *string
}

func (n retyped) Layouts(context.Context, string) (key, value layout.Layout, err error) {
	key, value = ruleLayouts(*n.first, "burst")
	return key, value, nil
}

func (n retyped) Follow(ctx context.Context, name string, fn func(node.Change) error) (err error) {
	for _, *n.first = range []string{"rate", "limit"} {
		zero := make([]byte, 8)
		key, value, _ := n.Layouts(ctx, name)
		err = errors.Join(err, fn(node.Change{Entry: node.Entry{Map: name, Key: fmt.Sprintf("%x", zero), KeyText: key.Format(zero), Value: fmt.Sprintf("%x", zero), ValueText: value.Format(zero)}}))
	}
	return err
}

func TestTypedWatchFollowsNewTypes(t *testing.T) {
	n := retyped{fake.Node{State: fake.Well()}, new(string)}
	if text := wantAnswer(t, n, "GET /v1/maps/flows/watch?typed=1", 200, `{"rate":0`); !strings.Contains(text, `{"limit":0`) {
		t.Error(text)
	}
}

// countingNode counts the queries for the state of all maps, which are expensive.
type countingNode struct {
	*node.Node
	queries *int
}

func (n countingNode) Maps(ctx context.Context) ([]node.MapStatus, error) {
	*n.queries++
	return n.Node.Maps(ctx)
}

func TestListingQueriesTypesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rig := nodetest.New(t, 1, nodetest.LAN)
		config, kernel, m := rig.Prepare(0, mapwatch.Shape{})
		m.SetLayouts(ruleLayouts("rate", "hits"))
		config.Maps[0].Fields = "value.hits: local"
		a := rig.Start(config, kernel, m)
		writeKeys(t, a, 0, 10, 1<<40+1)
		pass(time.Minute)
		for query, want := range map[string]int{"": 0, "?typed=1": 1} {
			n := countingNode{a.Node, new(int)}
			if text := wantAnswer(t, n, "GET /v1/maps/"+config.Maps[0].Name+"/entries"+query, 200, ""); *n.queries != want || strings.Count(text, "\n") != 10 {
				t.Errorf("entries%s: %d queries for\n%s", query, *n.queries, text)
			}
		}
	})
}

func TestListedHostMayOnlyRead(t *testing.T) {
	s := calledByRoot(NewServer(fake.Node{State: fake.Well()}, nil, func() {}, Config{HTTPHosts: []string{"maps.example"}}, fake.Now, slog.New(slog.DiscardHandler)))
	for _, c := range []struct {
		method, path, host string
		status             int
		part               string
	}{
		{"GET", "/v1/maps/flows/entries", "Maps.example.:443", 200, ""},
		{"GET", "/v1/maps/flows/entries", "a.maps.example", 403, "http-host"},
		{"POST", "/v1/sync", "maps.example", 403, "ask for localhost"},
	} {
		r := httptestRequest(t, c.method, c.path)
		r.RemoteAddr, r.Host = "127.0.0.1:99", c.host
		if w := record(s.Handler, r); w.Code != c.status || !strings.Contains(w.Body.String(), c.part) {
			t.Errorf("%+v: %d %s", c, w.Code, w.Body)
		}
	}
}

func TestListingsAsOneDocument(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, _, m := typedCluster(t)
		wantAnswer(t, a, "GET "+m+"/entries?array=1", 200, "[]\n")
		wantAnswer(t, a, "POST "+m+`/load [{"key": "1", "value": {"rate": 5}}, {"key": 2, "value": {"rate": 6}}]`, 200, `"added": 2`)
		for _, query := range []string{"array=1", "array=1&typed=1"} {
			text := wantAnswer(t, a, "GET "+m+"/entries?"+query, 200, "")
			var entries []json.RawMessage
			if err := json.Unmarshal([]byte(text), &entries); err != nil || len(entries) != 2 {
				t.Errorf("%s: %s, %v", query, text, err)
			}
			wantAnswer(t, a, "POST "+m+"/load "+text, 200, `"renewed": 2`)
		}
		var page inspect.TypedPage
		text := wantAnswer(t, a, "GET "+m+"/search?typed=1&limit=1", 200, `"rate": 5`)
		if err := json.Unmarshal([]byte(text), &page); err != nil {
			t.Fatal(err)
		}
		wantAnswer(t, a, "GET "+m+"/search?typed=1&after="+page.Next, 200, `"key": "2"`)
		wantAnswer(t, a, "GET "+m+"/entries?array=yes", 400, "want 0 or 1")
	})
}

// halfListing is a Node whose listing and diff fail after the first entry.
type halfListing struct{ retyped }

var zeroEntry = node.Entry{Map: "flows", Key: "0000000000000000", Value: "0000000000000000"}

func (halfListing) Select(_ context.Context, _ string, _ status.Query, fn func([]node.Entry) error) error {
	return errors.Join(fn([]node.Entry{zeroEntry}), node.ErrStopped)
}

func (halfListing) Diff(_ context.Context, _, _ string, fn func(node.Difference) error) error {
	return errors.Join(fn(node.Difference{Key: zeroEntry.Key, There: &zeroEntry, Newer: "there"}), node.ErrStopped)
}

func TestFailedArrayIsNoJSON(t *testing.T) {
	n := halfListing{retyped{fake.Node{State: fake.Well()}, new("rate")}}
	for route, want := range map[string]string{
		"entries?":       `[{"key":"0","value":{"rate":0,"burst":0}`,
		"diff?member=b&": `[{"key":"0","here":null,"there":{"key":"0","value":{"rate":0,"burst":0}`,
	} {
		w := httptest.NewRecorder()
		func() {
			defer func() {
				if failure := recover(); failure != http.ErrAbortHandler {
					t.Errorf("%s: the connection is not cut: %v", route, failure)
				}
			}()
			newMux(n, nil).ServeHTTP(w, overSocket(t.Context(), http.MethodGet, "/v1/maps/flows/"+route+"typed=1&array=1", nil))
		}()
		if text := w.Body.String(); !strings.HasPrefix(text, want) || !strings.Contains(text, `,{"error":`) || json.Valid([]byte(text)) {
			t.Errorf("%s: %s", route, text)
		}
	}
}

func TestBatchOfDeletes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, m := typedCluster(t)
		wantAnswer(t, a, "POST "+m+`/load [{"key": 1, "value": {}}, {"key": 2, "value": {}}, {"key": 3, "value": {}}]`, 200, `"added": 3`)
		var tooMany strings.Builder
		for key := range a.Map.Shape().MaxEntries + 1 {
			fmt.Fprintf(&tooMany, `{"key":%d}`, key)
		}
		for request, part := range map[string]string{
			`/load?delete=1 [{"key": 3}, {"key": "x"}]`: "entry 2",
			`/load?delete=1&replace=1 [{"key": 3}]`:     "takes none of replace",
			`/load?delete=1 ` + tooMany.String():        "split it",
			`/delete [{"key": 3}]`:                      "load?delete=1",
		} {
			wantAnswer(t, a, "POST "+m+request, 400, part)
		}
		wantAnswer(t, a, "POST "+m+`/load?delete=1&dry_run=1 {"key": 3}`, 200, `"deleted": 1`)
		wantAnswer(t, a, "POST "+m+`/load?delete=1&wait=1m [{"key": 1, "value": {}}, {"key": 2, "deleted": true}, {"key": 9}]`, 200, `"deleted": 2`)
		if content := b.Map.Content(); len(content) != 1 {
			t.Errorf("the map has %v", content)
		}
	})
}

// wantWarning sends a write, which must succeed with that warning, or with none if part is empty.
func wantWarning(t *testing.T, n Node, request, part string) {
	t.Helper()
	var report node.WriteReport
	err := json.Unmarshal([]byte(wantAnswer(t, n, "POST "+request, 200, "")), &report)
	if err != nil || !strings.Contains(report.Warnings, part) || (part == "") != (report.Warnings == "") {
		t.Errorf("%s: the warning is %q, want %q; %v", request, report.Warnings, part, err)
	}
}

// wantDoubt checks that a write is refused with part in its error, and that strict=0 makes that a
// warning. If part is empty, the write must be plain.
func wantDoubt(t *testing.T, n Node, request, part string) {
	t.Helper()
	if part == "" {
		wantWarning(t, n, request, "")
		return
	}
	wantAnswer(t, n, "POST "+request, 400, part)
	route, body, _ := strings.Cut(request, " ")
	path, query, _ := strings.Cut(route, "?")
	wantWarning(t, n, path+"?strict=0&"+query+" "+body, part)
}

// memberWith returns a member whose map has ruleLayouts and these options, and the path of that map.
func memberWith(t *testing.T, o node.MapOptions) (*nodetest.Member, string) {
	rig := nodetest.New(t, 1, nodetest.LAN)
	config, kernel, m := rig.Prepare(0, mapwatch.Shape{})
	m.SetLayouts(ruleLayouts("rate", "burst"))
	config.Maps[0].MapOptions = o
	a := rig.Start(config, kernel, m)
	pass(time.Minute)
	return a, "/v1/maps/" + config.Maps[0].Name
}

func TestChangedExpiresIsRefused(t *testing.T) {
	for _, fields := range []string{"", "value.burst: time s"} {
		synctest.Test(t, func(t *testing.T) {
			a, m := memberWith(t, node.MapOptions{Expire: time.Hour, Fields: fields})
			wantWarning(t, a, m+`/put {"key": 1, "value": {"burst": 10000000}}`, "")
			read := func(query string) string { return wantAnswer(t, a, "GET "+m+"/entries"+query, 200, `"expires":"20`) }
			typed, dump := read("?typed=1"), read("")
			withoutTime := regexp.MustCompile(`"time":"[^"]*",`).ReplaceAllString(typed, "")
			wantWarning(t, a, m+"/put "+withoutTime, "")
			for _, request := range []string{"/put " + typed, "/load " + typed, "/load " + dump} {
				pass(time.Minute) // The entry has been renewed since the read.
				wantWarning(t, a, m+request, "")
			}
			wantDoubt(t, a, m+"/put "+strings.Replace(typed, `"expires":"20`, `"expires":"21`, 1), "no lifetime")
			wantDoubt(t, a, m+"/load "+strings.Replace(withoutTime, `"expires":"20`, `"expires":"21`, 1), "no lifetime")
			wantDoubt(t, a, m+"/load "+strings.Replace(dump, `"deleted":false`, `"deleted":true`, 1), "does not delete")
			for _, ofOtherLifetime := range []string{typed, dump} {
				wantDoubt(t, a, m+"/load "+strings.Replace(ofOtherLifetime, `"expires":"20`, `"expires":"21`, 1), "")
			}
			read("")
		})
	}
	synctest.Test(t, func(t *testing.T) {
		a, m := memberWith(t, node.MapOptions{})
		wantDoubt(t, a, m+`/put {"key": 1, "value": {}, "expires": "2030-01-01T00:00:00Z"}`, "no lifetime")
		wantDoubt(t, a, m+`/load {"key": 1, "value": {}, "node": "a", "time": "2000-01-01T00:00:00.52Z", "expires": "2030-01-01T00:00:00Z"}`, "no lifetime")
	})
}

func TestIgnoredPartsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, m := memberWith(t, node.MapOptions{Fields: "value.burst: count"})
		const counter = "the number 0 for the counter value.burst"
		for _, c := range []struct{ request, warning string }{
			{"/put?key=1&value=rate=5,burst=0", counter},
			{`/put {"key": 1, "value": "burst=0 rate=5"}`, counter},
			{"/load?value=rate=5,burst=0 1", counter},
			{`/put {"key": 1, "value": {"rate": 5, "burst": 0}}`, ""}, // The sum is zero, too.
			{"/put?key=1&value=0x0000000000000000", ""},
			{"/put?key=1&value=rate=5,burst=9&counters=1", ""},
			{"/put?key=1&value=rate=0", ""},
			{"/load?value=rate=0 1", ""},
			{`/put {"key": 1, "value": "rate=0"}`, ""},
			{"/put?key=1&value=burst=0", counter},
			{"/put?key=1&value=rate=0,burst=0", counter},
			{"/put?key=1&value=0x0000000000000000", counter},
			{`/load?typed=1 [{"key": 1, "value": "rate=0"}, {"key": 1, "value": {"burst": 0}}]`, counter},
			{"/put?key=1&value=rate=5", ""},
			{"/put?key=1&value=0x0500000000000000", ""},
			{`/put {"key": 1, "value": {"rate": 5, "burst": 0}}`, counter},
			{`/put {"key": 1, "value": {"rate": 0}}`, ""},
			{`/put {"key": 1, "value": {"rate": 5, "burst": 9}}`, ""},
			{`/put {"key": 1, "value": {"rate": 5, "burst": 8}}`, "the number 8"},
			{`/put {"key": 1, "value": {"rate": 5, "burst": 8}, "node": "a", "time": "2000-01-01T00:00:00Z"}`, ""}, // It was read.
			{`/put?key=1&value=rate=5 {"key": 2, "value": {}}`, "both the query and the body"},
			{`/load?typed=1 [{"key": 1, "deleted": true}]`, "does not delete"},
			{`/delete {"key": 2}`, ""},
		} {
			wantDoubt(t, a, m+c.request, c.warning)
		}
		listing := wantAnswer(t, a, "GET "+m+"/entries?typed=1&tombstones=1", 200, `"deleted":true`)
		wantWarning(t, a, m+"/load?typed=1 "+listing, "")
		wantWarning(t, a, m+"/load "+listing, "")
		if content := a.Map.Content(); len(content) != 1 {
			t.Errorf("the map has %v", content)
		}
	})
}

func TestPortsInJSON(t *testing.T) {
	if binary.NativeEndian.Uint16([]byte{0, 1}) == 1 {
		t.Skip("host order is network order")
	}
	synctest.Test(t, func(t *testing.T) {
		u16 := layout.Layout{Kind: layout.Int, Bytes: 2}
		with := func(name string) layout.Layout {
			return layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: name, Layout: u16}, {Name: "n", Offset: 16, Layout: u16}}}
		}
		rig := nodetest.New(t, 1, nodetest.LAN)
		config, kernel, rules := rig.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: 4})
		rules.SetLayouts(with("sport"), with("dport"))
		a := rig.Start(config, kernel, rules)
		pass(time.Minute)
		m := "/v1/maps/" + config.Maps[0].Name
		for _, c := range []struct{ request, doubt string }{
			{`/put {"key": {"sport": 22, "n": 0}, "value": {"n": 1}}`, "byte order of sport"},
			{`/delete {"key": {"sport": 23, "n": 0}}`, "byte order of sport"},
			{`/put {"key": {"sport": "htons(80)", "n": 0}, "value": {"dport": "htons(443)"}}`, ""},
			{`/put {"key": {"sport": 20480, "n": 0}, "value": {"dport": 47873, "n": 1}}`, ""}, // A read has these numbers.
			{`/load {"key": {"sport": 20480, "n": 0}, "value": {"dport": 443}}`, "byte order of dport"},
			{`/load?delete=1 {"key": {"sport": 20480, "n": 0}}`, ""},
			{`/load {"key": {"sport": 7, "n": 0}, "value": {"dport": 443}, "node": "a", "time": "2000-01-01T00:00:00Z"}`, ""},
		} {
			wantDoubt(t, a, m+c.request, c.doubt)
		}
	})
}

// Only the parser of JSON takes a number or an enum's name in quotes.
func TestQuotedWordsInJSONAreChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u16 := layout.Layout{Kind: layout.Int, Bytes: 2}
		action := layout.Layout{Kind: layout.Enum, Bytes: 4, Names: []layout.Name{{Name: "DROP", Value: 1}}}
		rig := nodetest.New(t, 1, nodetest.LAN)
		config, kernel, rules := rig.Prepare(0, mapwatch.Shape{KeyBytes: 2, ValueBytes: 16})
		rules.SetLayouts(u16, layout.Layout{Kind: layout.Struct, Bytes: 16, Fields: []layout.Field{
			{Name: "rate", Layout: layout.Layout{Kind: layout.Int, Bytes: 8}}, {Name: "port", Offset: 64, Layout: u16}, {Name: "action", Offset: 96, Layout: action}}})
		a := rig.Start(config, kernel, rules)
		pass(time.Minute)
		m := "/v1/maps/" + config.Maps[0].Name
		for _, c := range []struct{ request, doubt string }{
			{`/put {"key": 1, "value": {"rate": "5", "action": "DROP"}}`, ""},
			{`/put {"key": 1, "value": {"rate": "6"}}`, "omits value.action"},
			{`/put {"key": 1, "value": {"action": "DROP"}}`, "omits value.rate"},
			{`/put {"key": 2, "value": {"port": 443, "action": "DROP"}}`, "byte order of port"},
			{`/load {"key": 3, "value": {"port": 443, "rate": "1"}}`, "byte order of port"},
		} {
			isBigEndian := binary.NativeEndian.Uint16([]byte{0, 1}) == 1
			if !isBigEndian || !strings.Contains(c.doubt, "byte order") {
				wantDoubt(t, a, m+c.request, c.doubt)
			}
		}
	})
}
