package main

import (
	"encoding/hex"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestInitialBytesNeedNoRepair(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		e := node.Entry{Node: "lb-1", Deleted: deleted, Kernel: &status.KernelValue{Present: deleted, Alike: true}}
		if word := kernelWord(e, false); !strings.HasPrefix(word, "the same") {
			t.Errorf("deleted %v: %s", deleted, word)
		}
	}
}

// One request finds the longest of the 128 prefixes that can cover an address.
func TestNameCoverAsksOnce(t *testing.T) {
	shape := mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: 20}
	var requests atomic.Int64
	at, err := api.ParseEndpoint(agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		for _, prefix := range []string{"::/0", "2001:db8::/48", "2001:db8::/32", "2001:db8::1/128", "2001:db8:0:1::/64"} {
			key := hex.EncodeToString(keytext.Declaration{}.AppendPrefix(nil, netip.MustParsePrefix(prefix), &shape))
			if slices.Contains(r.URL.Query()["key"], "0x"+key) {
				_, _ = io.WriteString(w, text(t, node.Entry{Key: key, Node: "lb-1"}))
			}
		}
	})))
	if err != nil {
		t.Fatal(err)
	}
	trie := &types{agent: api.Client{At: []api.Endpoint{at}}, mapName: "nets"}
	trie.about.Type = shape.Type
	trie.about.KeyBytes = shape.KeyBytes
	for key, want := range map[string]string{"2001:db8::1": "the prefix 2001:db8::/48 covers", "fd00::/8": "the prefix ::/0 covers"} {
		requests.Store(0)
		got := ""
		trie.nameCover(t.Context(), key, func(warning string) { got += warning })
		if !strings.HasPrefix(got, want) || requests.Load() != 1 {
			t.Errorf("%s: %q after %d requests, want %q after one", key, got, requests.Load(), want)
		}
	}
}
