package api

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/inspect"
)

// TestSearch: a member pages through the entries that two members wrote, and another member understands its cursor.
func TestSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b := c.add(1000), c.add(1000)
		pass(5 * time.Second)
		for i := range 120 {
			c.nodes[i%2].write(t, 119-i, i%4)
		}
		pass(5 * time.Second)
		search := func(n *clusterNode, query string, offset, entries, matches, first int) (page inspect.Page) {
			t.Helper()
			w := get(t, n.Node, http.MethodGet, "/v1/maps/flows/search?"+query)
			if err := json.Unmarshal(w.Body.Bytes(), &page); err != nil || page.Offset != offset || len(page.Entries) != entries ||
				page.Matches != matches || page.Entries[0].Key != fmt.Sprintf("%016x", first) {
				t.Fatalf("%s: %v: %s", query, err, w.Body)
			}
			return page
		}
		second := search(b, "after="+search(a, "", 0, 50, 120, 0).Next, 50, 50, 120, 50)
		search(a, "limit=10&before="+second.Previous, 40, 10, 120, 40)
		search(a, "before=", 70, 50, 120, 70)
		search(a, "writer=n0", 0, 50, 60, 1)
		search(a, "q=value=0000000000000001", 0, 30, 30, 2)
		for query, want := range map[string]string{"q=nonsense": "want 8 bytes in hex", "q=%zz": "percent-encode", "q=1;x": "percent-encode",
			"limit=0": "from 1 to 1000", "limit=1001": "from 1 to 1000",
			"after=x": "not hex", "after=00&before=00": "exclude each other", "tombstones=maybe": "want 0 or 1"} {
			if w := get(t, a.Node, http.MethodGet, "/v1/maps/flows/search?"+query); w.Code != http.StatusBadRequest || !strings.Contains(w.Body.String(), want) {
				t.Errorf("%s: %d %s, want 400 and %q", query, w.Code, w.Body, want)
			}
		}
	})
}

// TestSearchRefuses: a search is for operators if there are any, and needs a Node that can search.
func TestSearchRefuses(t *testing.T) {
	const path = "/v1/maps/flows/search"
	n := fake.Node{State: fake.Well()}
	s := NewServer(n, nil, func() {}, Config{Operators: []string{"root"}}, fake.Now, slog.New(slog.DiscardHandler))
	if w := record(s.Handler, httptestRequest(t, http.MethodGet, path)); w.Code != http.StatusForbidden {
		t.Errorf("another host gets %d %s", w.Code, w.Body)
	}
	if w := get(t, struct{ Node }{n}, http.MethodGet, path); w.Code != http.StatusNotImplemented {
		t.Errorf("a Node without Search answers %d %s", w.Code, w.Body)
	}
}
