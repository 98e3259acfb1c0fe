package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/node"
)

// TestKeysTyped: get, dump and diff take a key in the forms that people type, in one argument or in
// several. They ask the agent for the keys that match it.
func TestKeysTyped(t *testing.T) {
	port := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	by := layout.Layout{Kind: layout.Struct, Type: "struct pair", Bytes: 4, Fields: []layout.Field{{Name: "sport", Layout: port}, {Name: "dport", Offset: 16, Layout: port}}}
	signed := layout.Layout{Kind: layout.Int, Type: "int", Bytes: 4, Signed: true}
	entry := func(by layout.Layout, key ...byte) node.Entry {
		return node.Entry{Map: "flows", Key: fmt.Sprintf("%x", key), KeyText: by.Format(key), Value: "01", Node: "lb-1", Time: fake.Now()}
	}
	first, second, third := entry(by, 0, 80, 1, 0xbb), entry(by, 0, 81, 1, 0xbb), entry(by, 0, 82, 0, 22)
	minus := entry(signed, 0xfe, 0xff, 0xff, 0xff)
	replies := answers{
		"GET /v1/members":                       text(t, api.Members{}),
		"GET /v1/maps/flows":                    text(t, api.Map{MapStatus: node.MapStatus{Name: "flows", Type: "hash", KeyBytes: 4}, KeyLayout: &by}),
		"GET /v1/maps/numbers":                  text(t, api.Map{MapStatus: node.MapStatus{Name: "numbers", Type: "hash", KeyBytes: 4}, KeyLayout: &signed}),
		"GET /v1/maps/flows/entries/005001bb":   text(t, first),
		"GET /v1/maps/flows/entries/0x005001bb": text(t, first),
		"GET /v1/maps/flows/entries/0x00520016": text(t, third),
		"GET /v1/maps/numbers/entries/feffffff": text(t, minus),
	}
	lines := func(values ...any) (all string) {
		for _, v := range values {
			line, err := json.Marshal(v)
			if err != nil {
				t.Fatal(err)
			}
			all += string(line) + "\n"
		}
		return all
	}
	for key, matches := range map[string][]node.Entry{
		"0x000001bb/0x0000ffff": {first, second}, "0x00000016/0x0000ffff": {third}, "0x00000007/0x0000ffff": nil, "0x005001bb": {first},
	} {
		var entries, differences []any
		for _, e := range matches {
			entries = append(entries, e)
			differences = append(differences, node.Difference{Key: e.Key, KeyText: e.KeyText, Here: &e})
		}
		replies["GET /v1/maps/flows/entries?key="+url.QueryEscape(key)] = lines(entries...)
		replies["GET /v1/maps/flows/diff?key="+url.QueryEscape(key)+"&member=lb-2"] = lines(differences...)
	}
	at := agentAt(t, replies)
	for _, test := range []struct {
		args string
		want []node.Entry
	}{
		{"get flows 005001bb", []node.Entry{first}},
		{"get flows 00 50 01 bb", []node.Entry{first}},
		{"get flows key hex 0 50 1 bb", []node.Entry{first}},
		{"get flows {sport: 80, dport: 443}", []node.Entry{first}},
		{"get flows sport=80 dport=443", []node.Entry{first}},
		{"get flows dport=443", []node.Entry{first, second}},
		{"get flows dport=22", []node.Entry{third}},
		{"get numbers -2", []node.Entry{minus}},
		{"dump flows dport=443", []node.Entry{first, second}},
		{"dump flows 0.80.1.187", []node.Entry{first}},
		{"diff flows lb-2 dport=443", []node.Entry{first, second}},
		{"diff flows lb-2 dport=7", nil},
	} {
		r := invoke(t, nil, append(strings.Fields(test.args), "--http", at)...)
		if r.code != 0 {
			t.Errorf("%s: %+v", test.args, r)
		}
		for _, e := range []node.Entry{first, second, third, minus} {
			wanted := false
			for _, w := range test.want {
				wanted = wanted || w.Key == e.Key
			}
			if strings.Contains(r.stdout, e.KeyText) != wanted {
				t.Errorf("%s: %s is wanted: %v; got:\n%s", test.args, e.KeyText, wanted, r.stdout)
			}
		}
	}
	if r := invoke(t, nil, "get", "flows", "dport=7", "--http", at); r.code != exitFailed || !strings.Contains(r.stderr, `no key of map flows matches "dport=7"`) {
		t.Errorf("%+v", r)
	}
}

// TestGetPrefersNumber: get finds the key that put has written for the same digits, and says so when
// it shows other bytes than the number has.
func TestGetPrefersNumber(t *testing.T) {
	by := layout.Layout{Kind: layout.Int, Type: "__u16", Bytes: 2}
	replies := answers{"GET /v1/maps/m": text(t, api.Map{MapStatus: node.MapStatus{Name: "m", Type: "hash", KeyBytes: 2}, KeyLayout: &by})}
	for _, key := range []string{"901f", "0x8080", "0x9090", "0x5214", "0x01bb"} {
		replies["GET /v1/maps/m/entries/"+key] = text(t, node.Entry{Map: "m", Key: strings.TrimPrefix(key, "0x"), Value: "01", Node: "lb-1"})
	}
	replies["GET /v1/maps/m/entries/01bb"] = replies["GET /v1/maps/m/entries/0x01bb"]
	at := agentAt(t, replies)
	for _, test := range []struct{ text, key, warning string }{
		{"8080", "901f", "also has the key 0x8080"},
		{"9090", "9090", "can be a number"},
		{"5202", "5214", ""},
		{"0x01bb", "01bb", "memory order"},
	} {
		r := invoke(t, nil, "get", "m", test.text, "--http", at)
		if r.code != 0 || !strings.Contains(r.stdout, test.key) || !strings.Contains(r.stderr, test.warning) || test.warning == "" && r.stderr != "" {
			t.Errorf("%s: %+v", test.text, r)
		}
	}
}
