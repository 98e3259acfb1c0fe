package api

import (
	"net/http"
	"testing"
)

// TestOthersLeaveRoom: commands of this host get an answer while another host uses
// everything that it can get.
func TestOthersLeaveRoom(t *testing.T) {
	l := newLoad()
	begin := func(s *quota, remote string) (end func(), code int) {
		r := httptestRequest(t, http.MethodGet, "/")
		r.RemoteAddr = remote
		w := record(nil, nil)
		end = l.begin(w, r, s)
		return end, w.Code
	}
	for _, s := range []*quota{l.watchers, l.streams, l.asks} {
		var ends []func()
		for {
			end, code := begin(s, "192.0.2.1:99")
			if end == nil {
				if code != http.StatusServiceUnavailable {
					t.Errorf("refused with %d", code)
				}
				break
			}
			ends = append(ends, end)
		}
		if want := s.most.all * 3 / 4; len(ends) != want {
			t.Errorf("another host has %d %s, want %d", len(ends), s.what, want)
		}
		for _, remote := range []string{"127.0.0.1:99", "@"} {
			end, _ := begin(s, remote)
			if end == nil {
				t.Fatalf("%s is refused while another host has %d of %d", remote, len(ends), s.most.all)
			}
			ends = append(ends, end)
		}
		for _, end := range ends {
			end()
		}
		if s.all != 0 || s.others != 0 || len(s.hosts) != 0 {
			t.Errorf("%d requests, %d of other hosts and %d hosts are left", s.all, s.others, len(s.hosts))
		}
	}
}

// TestQuotasLeaveConnections: if all quotas are used up, a quarter of each share of the connections
// can still be displaced.
func TestQuotasLeaveConnections(t *testing.T) {
	l := newLoad()
	left := l.connections.most
	for _, q := range []*quota{l.requests, l.roles, l.progress} { // Each other quota is held together with the first.
		left = share{left.all - q.most.all, left.others - q.most.others, left.host - q.most.host}
	}
	if left.all < maxConnections/4 || left.others < maxOthersConnections/4 || left.host < maxHostConnections/4 {
		t.Errorf("the quotas leave %+v of %+v connections", left, l.connections.most)
	}
}
