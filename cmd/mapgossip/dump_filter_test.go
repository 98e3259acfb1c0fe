package main

import (
	"context"
	"encoding/hex"
	"hash/maphash"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func natMap() api.Map {
	port := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	pair := func(first, second string) *layout.Layout {
		return &layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: first, Layout: port}, {Name: second, Offset: 16, Layout: port}}}
	}
	return api.Map{MapStatus: node.MapStatus{Name: "nat", Type: "hash", KeyBytes: 4, ValueBytes: 4}, KeyLayout: pair("sport", "dport"), ValueLayout: pair("public_port", "dport")}
}

// untypedMap is the inspect.Source of an agent that cannot read the map's types.
type untypedMap struct {
	t       *testing.T
	entries []node.Entry
}

func (untypedMap) Name() string        { return "nat" }
func (untypedMap) AddSum(*policy.Copy) {}
func (untypedMap) Entryless(w *counter.Walk) []policy.Copy {
	w.Done = true
	return nil
}

func (m untypedMap) Read(_ context.Context, f func(inspect.Map) error) error {
	shape := mapwatch.Shape{KeyBytes: hex.DecodedLen(len(m.entries[0].Key)), ValueBytes: 4}
	state := reconcile.New(shape, policy.Options{}, "self", crdt.NewClock(time.Hour), maphash.MakeSeed())
	for _, e := range m.entries {
		key, _ := hex.DecodeString(e.Key)
		value, _ := hex.DecodeString(e.Value)
		version := crdt.Version{Time: crdt.Timestamp{Wall: 1000}, Member: e.Node}
		if _, _, err := state.Receive(&crdt.Entry{Key: key, Value: value, Deleted: e.Deleted, Version: version}, e.Node, false, 1); err != nil {
			m.t.Error(err)
		}
	}
	return f(inspect.Map{Shape: shape, Counts: m, State: state})
}

// filteringAgent answers about maps, and filters the same entries for each of them.
func filteringAgent(t *testing.T, maps answers, entries []node.Entry) string {
	return agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/entries") {
			maps.ServeHTTP(w, r)
			return
		}
		q := status.Query{Text: r.URL.Query().Get("q"), Keys: r.URL.Query()["key"], Tombstones: true}
		err := inspect.Entries(r.Context(), untypedMap{t, entries}, q, func(some []node.Entry) error {
			for _, e := range some {
				_, _ = io.WriteString(w, text(t, e))
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}))
}

// TestDumpFiltersValues: terms about the value and about the key combine, in tables and in JSON. The
// agent applies them, even if only the command has the types.
func TestDumpFiltersValues(t *testing.T) {
	entries := []node.Entry{
		{Node: "host-a", Key: "000101bb", Value: "4e2a0050"}, // 1, 443: 20010, 80
		{Node: "host-b", Key: "00020016", Value: "4e2a01bb"}, // 2, 22: 20010, 443
		{Node: "host-c", Key: "000301bb", Value: "4e2b0050"}, // 3, 443: 20011, 80
		{Node: "host-d", Key: "000401bb", Deleted: true},
	}
	typed, untyped := natMap(), natMap()
	untyped.KeyLayout, untyped.ValueLayout = nil, nil
	maps := answers{"GET /v1/maps/nat": text(t, typed), "GET /v1/maps/raw": text(t, untyped)}
	at := filteringAgent(t, maps, entries)
	for args, want := range map[string]string{
		"nat public_port=20010":                        "ab",
		"nat value.public_port=20010":                  "ab",
		"nat public_port=7":                            "",
		"nat dport=443":                                "acd",
		"nat value.dport=443":                          "b",
		"nat dport=443,public_port=20010":              "a",
		"nat public_port=20010 key.dport=22":           "b",
		"nat public_port=20010,value.dport=80":         "a",
		"nat sport=3 value.dport=80 dport=443":         "c",
		"nat value={public_port=20011, dport=80}":      "c",
		"raw value=4e2a01bb":                           "b",
		"raw 0x000001bb/0x0000ffff value=78.42.0.0/16": "a",
	} {
		for _, format := range []string{"table", "json"} {
			r := invoke(t, nil, append([]string{"dump", "--tombstones", "-o", format, "--http", at}, strings.Fields(args)...)...)
			if got := hostsIn(r.stdout); got != want || r.code != 0 {
				t.Errorf("%s, %s: entries of %q, want %q: %+v", args, format, got, want, r)
			}
		}
	}
	for args, want := range map[string]string{
		"nat port=1":            "map nat: the map has no field port: its key has sport, dport, and its value has public_port, dport",
		"nat public_port=70000": `map nat: value "public_port=70000": public_port: `,
		"nat value.sport=1":     "there is no such field (there are public_port, dport)",
		"nat sport=x":           `map nat: key "sport=x": `,
		"nat ,":                 `map nat: key ",": `,
		"nat value=":            "value= has nothing after it",
		"raw value.port=1":      "there are no types",
	} {
		if r := invoke(t, nil, append([]string{"dump", "--http", at}, strings.Fields(args)...)...); r.code != exitFailed || r.stdout != "" || !strings.Contains(r.stderr, want) {
			t.Errorf("%s: %+v, want %q", args, r, want)
		}
	}
}

// Any short text is a name, but a filter about the value must not be taken for one.
func TestDumpFiltersValuesOfNames(t *testing.T) {
	entries := []node.Entry{
		{Node: "host-a", Key: "73680000", Value: "4e2a0050"}, // sh: 20010, 80
		{Node: "host-b", Key: "613d6200", Value: "4e2a01bb"}, // a=b: 20010, 443
	}
	const padding = 60
	for i := range entries {
		entries[i].Key += strings.Repeat("00", padding)
	}
	names := natMap()
	names.Key = keytext.Text
	names.KeyLayout = nil
	names.KeyBytes += padding
	at := filteringAgent(t, answers{"GET /v1/maps/names": text(t, names)}, entries)
	for filter, want := range map[string]string{
		"value.dport=443":      "b",
		"public_port=20010":    "ab",
		"sh public_port=20010": "a",
		"value=0x4e2a0050":     "a",
		"a=b":                  "b",
		"key=a=b":              "b",
	} {
		r := invoke(t, nil, "dump", "--http", at, "names", filter)
		if got := hostsIn(r.stdout); got != want || r.code != 0 {
			t.Errorf("%s: entries of %q, want %q: %+v", filter, got, want, r)
		}
	}
}

// hostsIn returns the letters of the hosts that a dump names.
func hostsIn(dump string) (letters string) {
	for _, host := range "abcd" {
		if strings.Contains(dump, "host-"+string(host)) {
			letters += string(host)
		}
	}
	return letters
}

// A listing reads the whole map, so get asks for only one, however many keys match.
func TestGetListsOnce(t *testing.T) {
	var listings atomic.Int64
	keys := []string{"000101bb", "000201bb", "000301bb"}
	at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/entries") {
			_, _ = io.WriteString(w, text(t, natMap()))
			return
		}
		listings.Add(1)
		for _, key := range keys {
			_, _ = io.WriteString(w, text(t, node.Entry{Key: key, ValueText: "1"}))
		}
	}))
	r := invoke(t, nil, "get", "-o", "json", "--http", at, "nat", "dport=443")
	for _, key := range keys {
		if strings.Count(r.stdout, key) != 1 || listings.Load() != 1 {
			t.Errorf("%d listings, want one with the key %s: %+v", listings.Load(), key, r)
		}
	}
}
