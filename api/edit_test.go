package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/edit"
	"github.com/mapgossip/mapgossip/node"
)

// echoEditor reports its arguments in place of the map's name. Some names of maps make a load fail.
type echoEditor struct{ fake.Node }

func (echoEditor) Put(_ context.Context, _, key, value string) (node.WriteReport, error) {
	return node.WriteReport{Map: key + " " + value}, nil
}

func (echoEditor) Delete(_ context.Context, _, key string) (node.WriteReport, error) {
	return node.WriteReport{Map: key}, nil
}

func (echoEditor) Load(_ context.Context, name string, file io.Reader, o node.LoadOptions) (node.WriteReport, error) {
	if err := map[string]error{"bad": node.ErrInput, "large": edit.ErrTooLarge, "forbidden": errors.New("deletes=none")}[name]; err != nil {
		return node.WriteReport{}, err
	}
	size, err := io.Copy(io.Discard, file)
	if o.Progress != nil {
		o.Progress(node.WriteReport{Partial: true})
	}
	if name == "stops" {
		err = node.ErrStopped
	}
	return node.WriteReport{Map: fmt.Sprint(o.Value, size, o.Replace, o.Force, o.DryRun)}, err
}

func TestEditRoutes(t *testing.T) {
	server := httptest.NewServer(newMux(echoEditor{}, nil))
	defer server.Close()
	ctx, c := t.Context(), Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}
	want := func(want string) func(Answer[node.WriteReport], error) {
		return func(a Answer[node.WriteReport], err error) {
			t.Helper()
			if err == nil && a.Value.Map != want || err != nil && err.Error() != want {
				t.Errorf("got %q, %v; want %s", a.Value.Map, err, want)
			}
		}
	}
	want("10.0.0.0/8 a=1&b")(c.Put(ctx, "m", "10.0.0.0/8", "a=1&b"))
	want("::/0")(c.Delete(ctx, "m", "::/0"))
	reports, file := 0, strings.Repeat("#", 100_000)
	want("v100000 true false true")(c.Load(ctx, "m", strings.NewReader(file), node.LoadOptions{Value: "v", Replace: true, DryRun: true, Progress: func(node.WriteReport) { reports++ }}))
	if reports != 1 {
		t.Errorf("%d reports of progress", reports)
	}
	want("node has stopped")(c.Load(ctx, "stops", strings.NewReader(file), node.LoadOptions{}))
	want("bad disk; nothing was written")(c.Load(ctx, "m", iotest.ErrReader(errors.New("bad disk")), node.LoadOptions{}))

	for path, code := range map[string]int{
		"m/load?force=1": 200, "m/load?dry-run=1": 400, "m/load?dry_run": 400, "m/delete?key=1&key=2": 400, "m/put?dry_run=1": 400,
		"bad/load": 400, "large/load": 413, "forbidden/load": 409, "stops/load": http.StatusServiceUnavailable,
	} {
		r, err := server.Client().Post(server.URL+"/v1/maps/"+path, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		if r.Body.Close(); r.StatusCode != code {
			t.Errorf("%s: %s, want %d", path, r.Status, code)
		}
	}
}

// echoCounterEditor is an echoEditor that also sets counters.
type echoCounterEditor struct{ echoEditor }

func (echoCounterEditor) PutCounters(_ context.Context, _, key, value string) (node.WriteReport, error) {
	return node.WriteReport{Map: "counters of " + key + " " + value}, nil
}

func (echoCounterEditor) Load(_ context.Context, _ string, _ io.Reader, o node.LoadOptions) (node.WriteReport, error) {
	return node.WriteReport{Map: fmt.Sprint("counters ", o.Counters)}, nil
}

func TestCountersReachTheNode(t *testing.T) {
	server := httptest.NewServer(newMux(echoCounterEditor{}, nil))
	defer server.Close()
	c := Client{At: []Endpoint{{"tcp", server.Listener.Addr().String()}}}
	if a, err := c.PutCounters(t.Context(), "m", "k", "v"); err != nil || a.Value.Map != "counters of k v" {
		t.Errorf("put: %q, %v", a.Value.Map, err)
	}
	if a, err := c.Load(t.Context(), "m", strings.NewReader("k"), node.LoadOptions{Counters: true}); err != nil || a.Value.Map != "counters true" {
		t.Errorf("load: %q, %v", a.Value.Map, err)
	}
}
