package api

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestSearch: a member pages through the entries that two members wrote, and another member
// understands its cursor.
func TestSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a, b := c.add(1000), c.add(1000)
		pass(5 * time.Second)
		for i := range 120 {
			c.nodes[i%2].write(t, 119-i, i%4)
		}
		pass(5 * time.Second)
		search := func(n *clusterNode, query string, offset, entries, matches, first int) (page status.Page) {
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

// TestListingHasFilterOfSearch: both routes select the same entries, and refuse the same filters.
func TestListingHasFilterOfSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		a := c.add(1000)
		c.add(1000)
		pass(5 * time.Second)
		for i := range 40 {
			c.nodes[i%2].write(t, i, i%4)
		}
		pass(5 * time.Second)
		const one, low = "q=value=0000000000000001", "key=0x0000000000000000/0xfffffffffffffff8"
		for query, want := range map[string]int{one: 10, low: 8, one + "&" + low: 2, low + "&key=0x0000000000000009": 9, "writer=n0": 20} {
			var page status.Page
			var listed []status.Entry
			search := get(t, a.Node, http.MethodGet, "/v1/maps/flows/search?"+query)
			listing := get(t, a.Node, http.MethodGet, "/v1/maps/flows/entries?array=1&"+query)
			err := errors.Join(json.Unmarshal(search.Body.Bytes(), &page), json.Unmarshal(listing.Body.Bytes(), &listed))
			slices.SortFunc(listed, func(a, b status.Entry) int { return strings.Compare(a.Key, b.Key) })
			if err != nil || len(listed) != want || !slices.Equal(listed, page.Entries) {
				t.Errorf("%s: %d listed and %d found, want the same %d: %v", query, len(listed), len(page.Entries), want, err)
			}
			if confirms := listing.Header().Get(inspect.FilterHeader) != ""; confirms != strings.Contains(query, "q=") {
				t.Errorf("%s: confirms a filter: %t", query, confirms)
			}
		}
		for _, query := range []string{"q=nonsense", "q=value=x", "q=1;x", "key=x"} {
			if w := get(t, a.Node, http.MethodGet, "/v1/maps/flows/entries?"+query); w.Code != http.StatusBadRequest {
				t.Errorf("%s: %d %s, want 400", query, w.Code, w.Body)
			}
		}
	})
}

// TestSearchRefuses: a search is for operators.
func TestSearchRefuses(t *testing.T) {
	const path = "/v1/maps/flows/search"
	n := fake.Node{State: fake.Well()}
	s := NewServer(n, nil, func() {}, Config{}, fake.Now, slog.New(slog.DiscardHandler))
	if w := record(s.Handler, httptestRequest(t, http.MethodGet, path)); w.Code != http.StatusForbidden {
		t.Errorf("another host gets %d %s", w.Code, w.Body)
	}
}

// TestSearchWithFields: a search matches and shows elements as this host's kernel map has them, and
// not in their shared form. It also works through a wrapper that embeds the interface.
func TestSearchWithFields(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
		a := r.AddFieldHost(time.Hour, map[string]int{"eth0": 2, "eth1": 3})
		b := r.AddFieldHost(time.Hour, map[string]int{"eth0": 3, "eth1": 7})
		pass(5 * time.Second)
		for flow := range uint32(4) { // The even flows are on eth0, and the odd ones on eth1.
			value := nodetest.Conntrack{Ifindex: 2 + flow%2, State: 9}
			if err := a.Map.Write(nodetest.ConntrackKey(flow, value.Ifindex), value.Bytes(), 0); err != nil {
				t.Fatal(err)
			}
		}
		pass(5 * time.Second)
		key := func(flow, ifindex uint32) string { return hex.EncodeToString(nodetest.ConntrackKey(flow, ifindex)) }
		search := func(h *nodetest.FieldHost, query string, want ...string) (page status.Page) {
			t.Helper()
			w := get(t, struct{ Node }{h.Node}, http.MethodGet, "/v1/maps/flows/search?"+query)
			err := json.Unmarshal(w.Body.Bytes(), &page)
			var got []string
			for _, e := range page.Entries {
				got = append(got, e.Key)
			}
			if err != nil || w.Code != http.StatusOK || !slices.Equal(got, want) {
				t.Fatalf("%s on %s: %d %s, want the keys %q: %v", query, h.Name, w.Code, w.Body, want, err)
			}
			return page
		}
		search(a, "q="+key(1, 3), key(1, 3))
		search(b, "q="+key(1, 7), key(1, 7))
		search(b, "q="+key(1, 3))
		onThree := fmt.Sprintf("q=value=%x", nodetest.Conntrack{Ifindex: 3, State: 9}.Bytes())
		search(a, onThree, key(1, 3), key(3, 3))
		search(b, onThree, key(0, 3), key(2, 3))
		search(b, "after="+search(a, "limit=2", key(0, 2), key(1, 3)).Next, key(2, 3), key(3, 7))
	})
}
