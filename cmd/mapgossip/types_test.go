package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestTypesOfTheUser: an agent without CAP_SYS_ADMIN knows bytes only. If the user has the
// capability, commands show and read the fields of the map's BTF.
func TestTypesOfTheUser(t *testing.T) {
	path := filepath.Join(need.BPFFS(t), "typed")
	u32 := &btf.Int{Name: "unsigned int", Size: 4}
	be32 := &btf.Typedef{Name: "__be32", Type: u32}
	fields := func(first string) btf.Type {
		return &btf.Struct{Name: "pair", Size: 8, Members: []btf.Member{{Name: first, Type: be32}, {Name: "count", Type: u32, Offset: 32}}}
	}
	m := pinSpec(t, path, &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 8, ValueSize: 8, MaxEntries: 16, Key: fields("saddr"), Value: fields("daddr")})
	info, err := m.Info()
	if err != nil {
		t.Fatal(err)
	}
	id, _ := info.ID()

	const key, value = "0a00000102000000", "0a00000203000000"
	const keyText, valueText = "{saddr: 10.0.0.1, count: 2}", "{daddr: 10.0.0.2, count: 3}"
	e := node.Entry{Map: "flows", Key: key, Value: value, Node: "lb-1", Time: fake.Now(), Kernel: &node.KernelValue{Present: true, Value: value}}
	status := api.Map{MapStatus: node.MapStatus{Name: "flows", ID: uint32(id), Type: "hash", KeyBytes: 8, ValueBytes: 8, MaxEntries: 16, Fields: "key[4:8] interface, value[4:8] count"}}
	replies := answers{
		"GET /v1/maps/flows":                             text(t, status),
		"GET /v1/maps/flows/entries":                     text(t, e),
		"GET /v1/maps/flows/entries/" + key:              text(t, e),
		"GET /v1/maps/flows/entries/" + key + "/members": text(t, api.Copies{Key: key, Members: []node.Copy{{Node: "lb-1", Self: true, Entry: &e}, {Node: "lb-2"}}}),
		"GET /v1/maps/flows/diff?member=lb-2":            text(t, node.Difference{Key: key, Here: &e, Newer: "here"}),
	}
	at := agentAt(t, replies)
	for _, args := range []string{
		"get flows " + key, "get flows saddr=10.0.0.1,count=2", "get flows saddr=10.0.0.1,count=2 --members", "dump flows", "diff flows lb-2",
	} {
		r := invoke(t, nil, append(strings.Fields(args), "--http", at)...)
		if r.code != 0 || !strings.Contains(r.stdout, keyText) || !strings.Contains(r.stdout, valueText) {
			t.Errorf("%s: %+v", args, r)
		}
		r = invoke(t, nil, append(strings.Fields(args), "--http", at, "-o", "json")...)
		if r.code != 0 || !json.Valid([]byte(r.stdout)) || !strings.Contains(r.stdout, keyText) || !strings.Contains(r.stdout, valueText) {
			t.Errorf("%s, in JSON: %+v", args, r)
		}
	}
	// The agent could not load typed JSON by types that it lacks.
	for _, args := range []string{"dump flows", "diff flows lb-2"} {
		r := invoke(t, nil, append(strings.Fields(args), "--http", at, "-o", "typed")...)
		if r.code != 0 || !json.Valid([]byte(r.stdout)) || !strings.Contains(r.stdout, `{"key":"0x`+key+`","value":"0x`+value+`"`) {
			t.Errorf("%s, typed: %+v", args, r)
		}
		if strings.Contains(r.stderr, "valid only on this host") != (args == "dump flows") {
			t.Errorf("%s, typed, warns: %s", args, r.stderr)
		}
	}
	// The agent gets the value in hex, so only the command knows which members were named.
	for args, refused := range map[string]bool{"daddr=10.0.0.2,count=0": true, "daddr=10.0.0.2": false, "daddr=10.0.0.2,count=0 --counters": false} {
		r := invoke(t, nil, append(strings.Fields("put flows "+key+" "+args), "--http", at)...)
		if strings.Contains(r.stderr, "the number 0 for the counter value.count") != refused {
			t.Errorf("put %s: %+v", args, r)
		}
	}
	if r := invoke(t, nil, "get", "flows", "sadr=1", "--http", at); r.code != 1 || !strings.Contains(r.stderr, "saddr") {
		t.Errorf("a field that is not there: %+v", r)
	}

	// The ID can belong to another map, if a tunnel leads to another host.
	status.ValueBytes = 4
	replies["GET /v1/maps/flows"] = text(t, status)
	if r := invoke(t, nil, "dump", "flows", "--http", at); r.code != 0 || strings.Contains(r.stdout, "saddr") || !strings.Contains(r.stdout, key) {
		t.Errorf("types of another map: %+v", r)
	}
}
