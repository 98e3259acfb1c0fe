package main

import (
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/agent/config"
)

// agentFlags returns the flags that /v1/config reports.
func agentFlags() (names []string) {
	newCall("agent", nil, nil, nil).flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "check" {
			names = append(names, f.Name)
		}
	})
	return names
}

// TestConfig: /v1/config has every flag, and no key.
func TestConfig(t *testing.T) {
	key := invoke(t, nil, "keygen").stdout
	keyring := writeFile(t, key, 0o600)
	o, err := parseAgent([]string{"--map", "flows=name:flows,events=update", "--map", "/sys/fs/bpf/acl", "--node", "lb-1", "--join", "lb-2", "--keyring", keyring}, nil)
	if err != nil {
		t.Fatal(err)
	}
	s := api.NewServer(fake.Node{}, nil, func() {}, config.Describe(o), fake.Now, slog.New(slog.DiscardHandler))
	text := answerOf(t, s.Handler, "/v1/config")
	var shown map[string]any
	must(t, json.Unmarshal([]byte(text), &shown))
	for _, name := range agentFlags() {
		if _, ok := shown[name]; !ok {
			t.Errorf("/v1/config does not tell --%s", name)
		}
	}
	if len(shown) != len(agentFlags()) {
		t.Errorf("%d names, %d flags", len(shown), len(agentFlags()))
	}
	if strings.Contains(text, strings.TrimSpace(key)) {
		t.Error("the key is in it")
	}
	golden(t, "config.json", strings.ReplaceAll(text, keyring, "/etc/mapgossip/keys"))
}
