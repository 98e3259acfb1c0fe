package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/node"
)

// unfilledAgent returns the address of an agent whose map m has two entries and is not filled.
func unfilledAgent(t *testing.T) string {
	const warning = "map m is not filled yet"
	about := text(t, api.Map{MapStatus: node.MapStatus{Name: "m", Type: "hash", KeyBytes: 4}})
	rows := text(t, node.Entry{Map: "m", Key: "0a000001", Node: "lb-1"}) + text(t, node.Entry{Map: "m", Key: "0a000002", Node: "lb-1"})
	return agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != "/v1/maps/m/entries":
			fmt.Fprint(w, about)
		case r.FormValue("force") != "1":
			w.WriteHeader(http.StatusServiceUnavailable)
			fmt.Fprint(w, text(t, api.Error{Error: warning}))
		default:
			w.Header().Set(inspect.WarningHeader, warning)
			fmt.Fprint(w, rows)
		}
	}))
}

func TestListingOfUnfilledMapNeedsForce(t *testing.T) {
	at := unfilledAgent(t)
	for _, command := range []string{"dump m", "dump m -o json", "get m 10.0.0.0/8"} {
		args := append(strings.Fields(command), "--http", at)
		// A script may have set the variable for its loads.
		r := invoke(t, []string{"MAPGOSSIP_FORCE=true"}, args...)
		if r.code != 1 || r.stdout != "" || !strings.Contains(r.stderr, "not filled") {
			t.Errorf("%s: %+v", command, r)
		}
		r = invoke(t, nil, append(args, "--force")...)
		if r.code != 0 || !strings.Contains(r.stdout, "0a000002") || strings.Count(r.stderr, "not filled") != 1 {
			t.Errorf("%s --force: %+v", command, r)
		}
	}
}
