package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestCheckOperators(t *testing.T) {
	pin := need.BPFFS(t) + "/flows"
	for operators, want := range map[string]string{
		"":                    "1 map; nothing",
		"root,4711 group:0":   "1 map; nothing",
		"root no-such-person": `operator "no-such-person" is unknown`,
		"@adm":                "want USER or group:GROUP",
	} {
		r := invoke(t, []string{"MAPGOSSIP_OPERATOR=" + operators}, "agent", "--check", "--node", "n", "--bind", freePort(t), "--http", "127.0.0.1:0", "--capture", "scan", "--map", pin)
		if !strings.Contains(r.stdout+r.stderr, want) || (r.code != 0) != (operators == "@adm") {
			t.Errorf("%q: %+v", operators, r)
		}
	}
}

func TestReloadOperators(t *testing.T) {
	t.Parallel()
	pin := need.BPFFS(t) + "/flows"
	pinMap(t, pin, 8)
	text := "capture: scan\nmaps: [{target: " + pin + "}]\n"
	file := writeFile(t, text, 0o600)
	a := startAgent(t, "a", "--config", file)
	a.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	a.reload(t, file, text+"operator: [4711, group:root]\nhttp-host: [maps.example.org]\n", reloaded)
	config, err := api.Client{At: []api.Endpoint{a.http}}.Config(t.Context())
	if err != nil || !slices.Equal(config.Value.Operators, []string{"4711", "group:root"}) || !slices.Equal(config.Value.HTTPHosts, []string{"maps.example.org"}) {
		t.Errorf("%s, %v", config.JSON, err)
	}
}
