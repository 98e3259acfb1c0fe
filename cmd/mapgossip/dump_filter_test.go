package main

import (
	"cmp"
	"encoding/hex"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node"
)

func natMap() api.Map {
	port := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	pair := func(first, second string) *layout.Layout {
		return &layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: first, Layout: port}, {Name: second, Offset: 16, Layout: port}}}
	}
	return api.Map{MapStatus: node.MapStatus{Name: "nat", Type: "hash", KeyBytes: 4, ValueBytes: 4}, KeyLayout: pair("sport", "dport"), ValueLayout: pair("public_port", "dport")}
}

// TestDumpFiltersValues: terms about the value and about the key combine, in tables and in JSON.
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
	at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/entries") {
			maps.ServeHTTP(w, r)
			return
		}
		// The agent filters by the key, and the command by the value.
		keys, err := keytext.Parse(cmp.Or(r.URL.Query().Get("key"), "0x00000000/0x00000000"), mapwatch.Shape{KeyBytes: 4}, layout.Layout{})
		if err != nil {
			t.Error(err)
		}
		for _, e := range entries {
			e.Time = fake.Now()
			if key, _ := hex.DecodeString(e.Key); keys.Match(key) {
				_, _ = io.WriteString(w, text(t, e))
			}
		}
	}))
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
			r, got := invoke(t, nil, append([]string{"dump", "--tombstones", "-o", format, "--http", at}, strings.Fields(args)...)...), ""
			for _, host := range "abcd" {
				if strings.Contains(r.stdout, "host-"+string(host)) {
					got += string(host)
				}
			}
			if got != want || r.code != 0 {
				t.Errorf("%s, %s: entries of %q, want %q: %+v", args, format, got, want, r)
			}
		}
	}
	for args, want := range map[string]string{
		"nat port=1":            "map nat has no field port: its key has sport, dport, and its value has public_port, dport",
		"nat public_port=70000": `value "public_port=70000" of map nat: public_port: `,
		"nat value.sport=1":     "there is no such field (there are public_port, dport)",
		"nat sport=x":           `key "sport=x" of map nat: `,
		"nat ,":                 `key "," of map nat: `,
		"nat value=":            "value= has nothing after it",
		"raw value.port=1":      "there are no types",
	} {
		if r := invoke(t, nil, append([]string{"dump", "--http", at}, strings.Fields(args)...)...); r.code != exitFailed || r.stdout != "" || !strings.Contains(r.stderr, want) {
			t.Errorf("%s: %+v, want %q", args, r, want)
		}
	}
}

// FuzzDumpFilter: a filter is refused, or restricts the key or the value.
func FuzzDumpFilter(f *testing.F) {
	for _, seed := range []string{"public_port=1", "key.dport=1, value = {dport: 2}", `value="a, b=]"`, "value.=", "key=", "=", "} value=0x0000/0xffff"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, filter string) {
		of := &types{asked: true, about: natMap()}
		if err := of.readFilter(t.Context(), []string{filter}); err == nil && !of.filters() {
			t.Errorf("%q is accepted, and filters nothing", filter)
		}
		of.wantsValue(&node.Entry{Key: "00000000", Value: hex.EncodeToString([]byte(filter))})
	})
}
