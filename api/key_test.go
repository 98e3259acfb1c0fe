package api

import (
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// TestStreamOfKeys: with parameters key, a stream has only the keys that one of them stands for.
func TestStreamOfKeys(t *testing.T) {
	n := fake.Node{State: node.Status{Maps: []node.MapStatus{{Name: "flows", Type: "hash", KeyBytes: 4}}}}
	h := calledByRoot(NewServer(n, nil, func() {}, Config{}, fake.Now, slog.New(slog.DiscardHandler))).Handler
	key := fake.Entry().Key
	for _, test := range []struct {
		query string
		code  int
		has   bool
	}{
		{"", 200, true},
		{"?key=" + key, 200, true},
		{"?key=0x" + key[:4] + "0000/0xffff0000", 200, true},
		{"?key=00000000&key=0x" + key, 200, true},
		{"?key=port=1", 200, false},
		{"?key=00000000", 200, false},
		{"?key=10.0.0", 400, false},
	} {
		for _, path := range []string{"/v1/maps/flows/entries", "/v1/maps/flows/diff"} {
			query := test.query
			if strings.HasSuffix(path, "diff") {
				query = "?member=lb-3&" + strings.TrimPrefix(query, "?")
			}
			w := record(h, httptestRequest(t, http.MethodGet, path+query))
			if w.Code != test.code || strings.Contains(w.Body.String(), `"key":"`+key+`"`) != test.has {
				t.Errorf("%s%s: %d %s", path, query, w.Code, w.Body)
			}
		}
	}
}
