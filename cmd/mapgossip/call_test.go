package main

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// A reading command without NAME sends the same requests as with the name of the agent's only map.
func TestOnlyMapIsDefault(t *testing.T) {
	requests := func(args ...string) (sent []string) {
		seen := make(chan string, 100)
		at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.Contains(r.URL.Path, "/maps/") {
				seen <- r.Method + " " + r.URL.RequestURI()
			}
			newMux(fake.Node{State: fake.Well()}).ServeHTTP(w, r)
		}))
		if r := invoke(t, []string{"MAPGOSSIP_HTTP=" + at}, args...); r.code == exitUsage {
			t.Errorf("%q: %+v", args, r)
		}
		for len(seen) > 0 {
			sent = append(sent, <-seen)
		}
		return sent
	}
	for _, args := range [][]string{{"dump"}, {"scan"}, {"get", "00"}} {
		got, want := requests(args...), requests(slices.Insert(slices.Clone(args), 1, "flows")...)
		if len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%q sends %q, want %q", args, got, want)
		}
	}
}

// A missing argument stays a usage error if the agent has several maps, if the missing argument is
// not NAME, or if the command writes.
func TestOnlyMapIsNotGuessed(t *testing.T) {
	two := fake.Well()
	two.Maps = append(two.Maps, node.MapStatus{Name: "acl"})
	for _, test := range []struct {
		state node.Status
		args  []string
	}{
		{two, []string{"get", "00"}},
		{fake.Well(), []string{"get", "flows"}},
		{fake.Well(), []string{"delete", "00"}},
		{fake.Well(), []string{"put", "00", "01"}},
		{fake.Well(), []string{"load", writeFile(t, "00\n", 0o600), "--value", "01", "--replace"}},
		{fake.Well(), []string{"delete", "flows"}},
		{fake.Well(), []string{"put", "flows", "00"}},
		{fake.Well(), []string{"delete", ""}},
		{fake.Well(), []string{"put", "00"}},
		{fake.Well(), []string{"merge"}},
	} {
		at := agentAt(t, newMux(fake.Node{State: test.state}))
		if r := invoke(t, []string{"MAPGOSSIP_HTTP=" + at}, test.args...); r.code != exitUsage {
			t.Errorf("%q: %+v", test.args, r)
		}
	}
}

// The host's own name does not lead to an agent that listens at its default address.
func TestRefusedConnectionNamesDefaultAddress(t *testing.T) {
	for at, want := range map[string]bool{"lb-1:7947": true, "192.0.2.1:7947": true, "localhost:7947": false, "unix:/run/a.sock": false} {
		c := newCall("put", nil, io.Discard, io.Discard)
		if err := c.parse([]string{"--http", at}); err != nil {
			t.Fatal(err)
		}
		if err := c.explainAddress(syscall.ECONNREFUSED); strings.Contains(err.Error(), "leave out --http") != want {
			t.Errorf("%s: %v", at, err)
		}
	}
}
