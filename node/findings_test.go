package node_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

func get(n *nodetest.Member, path string) *httptest.ResponseRecorder {
	answer := httptest.NewRecorder()
	server := api.NewServer(n.Node, nil, func() {}, api.Config{}, time.Now, slog.New(slog.DiscardHandler))
	overSocket := context.WithValue(context.Background(), http.LocalAddrContextKey, &net.UnixAddr{Net: "unix"})
	server.Handler.ServeHTTP(answer, httptest.NewRequestWithContext(overSocket, "GET", "http://127.0.0.1"+path, nil))
	return answer
}

// wantFinding checks that /v1/status has one finding with the code, whose evidence has the text and
// is once in the advice. If text is empty, there must be no such finding.
func wantFinding(t *testing.T, n *nodetest.Member, code status.Code, text string) {
	t.Helper()
	var s status.Status
	if err := json.Unmarshal(get(n, "/v1/status").Body.Bytes(), &s); err != nil {
		t.Fatal(err)
	}
	found := slices.DeleteFunc(s.Findings, func(f status.Finding) bool { return f.Code != code })
	if len(found) != min(len(text), 1) {
		t.Fatalf("%s has %+v, want %s with %q", n.Name, found, code, text)
	}
	if text != "" && (!strings.Contains(found[0].String(), text) || strings.Count(strings.Join(s.Advice, "\n"), text) != 1) {
		t.Errorf("%s has %+v and the advice %q, want %q", n.Name, found, s.Advice, text)
	}
}

func TestReleasedKeysAreReported(t *testing.T) {
	for _, by := range []string{"reload", "restart"} {
		t.Run(by, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, nodetest.LAN)
				a := r.StartHost(0)
				b := r.PrepareHost(1)
				b.Config.Maps[0].Direction = node.DirectionReceive
				b.Up()
				nodetest.Pass(5 * time.Second)
				a.Write(t, 1, 1)
				b.Write(t, 2, 2)
				nodetest.Pass(15 * time.Second)
				wantFinding(t, b.Member, status.CodeKeysReleased, "")

				b.Config.Maps = slices.Clone(b.Config.Maps)
				b.Config.Maps[0].Direction = ""
				if by == "restart" {
					b.Down(false)
					b.Up()
				} else if err := b.Reload(t.Context(), b.Config); err != nil {
					t.Fatal(err)
				}
				nodetest.Pass(15 * time.Second)
				a.WantContent(t, map[int]int{1: 1, 2: 2})
				wantFinding(t, b.Member, status.CodeKeysReleased, "added 1 key to the cluster")

				b.Down(false)
				b.Write(t, 3, 3)
				b.Up()
				nodetest.Pass(15 * time.Second)
				wantFinding(t, b.Member, status.CodeKeysReleased, "")
			})
		})
	}
}

func TestSurvivorReportsDuplicateName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a := r.StartHost(0)
		nodetest.Pass(30 * time.Second)
		c := r.PrepareHost(1).Config
		c.Node = a.Config.Node
		twin, err := node.New(c)
		if err != nil {
			t.Fatal(err)
		}
		if err := twin.Run(t.Context()); err == nil {
			t.Fatal("the second agent has not failed")
		}
		nodetest.Pass(time.Minute)
		wantFinding(t, a.Member, status.CodeDuplicateName, "has tried to join under this member's name n0")
	})
}

func TestListingOfUnfilledMapFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		seed := r.PrepareHost(0)
		b := r.StartHost(1)
		want := func(path string, code int, warns bool) {
			t.Helper()
			answer := get(b.Member, "/v1/maps/"+path)
			warning := answer.Header().Get(inspect.WarningHeader)
			if answer.Code != code || strings.Contains(warning, "not filled yet") != warns {
				t.Errorf("%s answers %d with the warning %q: %s", path, answer.Code, warning, answer.Body)
			}
		}
		listings := []string{"flows/entries?", "flows/entries?array=1&typed=1&", "flows/entries?force=0&", "flows/search?"}
		nodetest.Pass(time.Minute)
		for _, path := range listings {
			want(path, http.StatusServiceUnavailable, false)
		}
		want("flows/entries?force=1", http.StatusOK, true)
		want("flows/search?force=1", http.StatusOK, true)
		want("flows/entries?force=yes", http.StatusBadRequest, false)
		want("none/entries", http.StatusNotFound, false)
		seed.Up()
		nodetest.Pass(time.Minute)
		for _, path := range append(listings, "flows/entries?force=1") {
			want(path, http.StatusOK, false)
		}
	})
}

func TestAbsentMapHasItsCode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := nodetest.New(t, 1, nodetest.LAN).PrepareHost(0)
		h.Config.Maps = append(slices.Clone(h.Config.Maps), node.MapConfig{Name: "late", Target: "/sys/fs/bpf/late"})
		h.Up()
		nodetest.Pass(5 * time.Second)
		var s status.Status
		if err := json.Unmarshal(get(h.Member, "/v1/status").Body.Bytes(), &s); err != nil {
			t.Fatal(err)
		}
		about := slices.DeleteFunc(s.Findings, func(f status.Finding) bool { return f.Map != "late" })
		if len(about) != 2 || about[0].Code != "map-absent" || about[1].Code != "unfit" || !strings.Contains(about[0].Remedy, "nothing is at /sys/fs/bpf/late") {
			t.Errorf("the findings about the map are %+v", about)
		}
	})
}
