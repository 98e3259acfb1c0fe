package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestEnvironmentWins: the log says in one line which settings of the file do not count, because a
// mapgossip.env of an earlier installation is still there.
func TestEnvironmentWins(t *testing.T) {
	file := writeFile(t, "cluster: new\nlog-level: info\nmaps: [{target: /nonexistent/flows}]\n", 0o600)
	for _, c := range []struct {
		env  []string
		want string
	}{
		{[]string{"MAPGOSSIP_CLUSTER=old", "MAPGOSSIP_MAP=/nonexistent/acl", "MAPGOSSIP_ZONE=east", "MAPGOSSIP_JOIN="}, `overridden="cluster map" from_environment="cluster map zone"`},
		{[]string{"MAPGOSSIP_ZONE=east"}, "level=INFO msg=\"settings come from the environment, which wins over the configuration file\" file=" + file + " from_environment=zone"},
		{nil, ""},
	} {
		r := invoke(t, c.env, "agent", "--config", file, "--check", "--http", "", "--bind", "127.0.0.1")
		if n := strings.Count(r.stderr, "environment"); (n > 0) != (c.want != "") || !strings.Contains(r.stderr, c.want) {
			t.Errorf("%q: %s\nwant %q", c.env, r.stderr, c.want)
		}
	}
}

// TestCommentsInEnvironment: systemd and docker pass a comment after a value on as part of it.
func TestCommentsInEnvironment(t *testing.T) {
	const flows = "/sys/fs/bpf/flows"
	for _, join := range []string{"lb-1 lb-2 # the old pair", "lb-1 lb-2\t#old", "lb-1 lb-2# as systemd leaves it after quotes"} {
		o, err := parseAgent(nil, config.Environment{"MAPGOSSIP_MAP": flows + " # all flows", "MAPGOSSIP_JOIN": join})
		if err != nil || !slices.Equal(o.Config.Join, []string{"lb-1", "lb-2"}) || len(o.Config.Maps) != 1 {
			t.Errorf("%q: seeds %q, %d maps, %v", join, o.Config.Join, len(o.Config.Maps), err)
		}
	}
	for name, value := range map[string]string{"SCAN_INTERVAL": "5s # often", "KEYRING": "/etc/keyring# quoted", "CHECK": "true # only", "CONFIG": "/etc/agent.yaml # main"} {
		r := invoke(t, []string{"MAPGOSSIP_MAP=" + flows, "MAPGOSSIP_" + name + "=" + value}, "agent")
		if r.code != exitUsage || !strings.HasPrefix(r.stderr, "mapgossip: MAPGOSSIP_"+name+": the comment") || !strings.Contains(r.stderr, "move the comment to a line of its own") {
			t.Errorf("%s: %+v", name, r)
		}
	}
	// An agent of a release ran with such a value, and has its state there.
	const stateDir = "/var/lib/mapgossip # on the SSD"
	o, err := parseAgent(nil, config.Environment{"MAPGOSSIP_MAP": flows, "MAPGOSSIP_STATE_DIR": stateDir})
	if err != nil || o.Config.StateDir != stateDir {
		t.Errorf("a path with a comment: %q, %v", o.Config.StateDir, err)
	}
	o, err = parseAgent([]string{"--state-dir", "/srv/a # b"}, config.Environment{"MAPGOSSIP_MAP": flows, "MAPGOSSIP_STATE_DIR": "/x # y", "MAPGOSSIP_CAPTURE_PINS": "/sys/fs/bpf/a#4"})
	if err != nil || o.Config.StateDir != "/srv/a # b" || o.Config.CapturePins != "/sys/fs/bpf/a#4" {
		t.Errorf("values that are no comments: %q, %q, %v", o.Config.StateDir, o.Config.CapturePins, err)
	}
}

func TestEnvironmentWarnings(t *testing.T) {
	for variable, want := range map[string]string{
		"MAPGOSSIP_KEY_RING=secret":        "MAPGOSSIP_KEY_RING is ignored: did you mean MAPGOSSIP_KEYRING?",
		"MAPGOSSIP_KEYRING_FILE=secret":    "MAPGOSSIP_KEYRING_FILE is ignored: did you mean MAPGOSSIP_KEYRING?",
		"mapgossip_keyring=secret":         "mapgossip_keyring is ignored: did you mean MAPGOSSIP_KEYRING?",
		"MAPGOSIP_KEYRING=secret":          "MAPGOSIP_KEYRING is ignored: did you mean MAPGOSSIP_KEYRING?",
		"MAPGOSSIP_STATEDIR=secret":        "MAPGOSSIP_STATEDIR is ignored: did you mean MAPGOSSIP_STATE_DIR?",
		"MAPGOSSIP_PORT=tcp://10.0.0.1:80": "no setting of the agent: MAPGOSSIP_PORT;",
		"MAPGOSSIP_JOIN=# none yet":        "MAPGOSSIP_JOIN: the comment",
		"MAPGOSSIP_STATE_DIR=none # SSD":   "is part of the value: move the comment",
		`MAPGOSSIP_CLUSTER="edge"`:         "MAPGOSSIP_CLUSTER: the quotes are part of the value",
		"MAPGOSSIP_ZONE=east ":             "MAPGOSSIP_ZONE: the white space around the value is part of it",
		"MAPGOSSIP_OUTPUT=json":            "",
		"MAPGOSSIP_ZONE=east":              "",
		"KEYRING=secret":                   "",
	} {
		for _, maps := range [][]string{{"--map", "/nonexistent/flows"}, nil} { // without a map, the agent has no log yet
			r := invoke(t, []string{variable}, append([]string{"agent", "--check", "--http", "", "--bind", freePort(t)}, maps...)...)
			if !strings.Contains(r.stderr, want) || want == "" && strings.Contains(r.stderr, "MAPGOSSIP_") || strings.Contains(r.stdout+r.stderr, "secret") {
				t.Errorf("%s: %s\nwant %q", variable, r.stderr, want)
			}
		}
	}
	if _, err := parseAgent([]string{"--map", "/sys/fs/bpf/flows"}, config.Environment{"MAPGOSSIP_KEY_RING": "x", "MAPGOSSIP_SERVICE_HOST": "x"}); err != nil {
		t.Errorf("unknown variables are refused: %v", err)
	}
}

// TestEnvironmentMistakeInStatus checks that status names each mistyped variable without its value,
// and is silent about the variables that Kubernetes sets for a service.
func TestEnvironmentMistakeInStatus(t *testing.T) {
	t.Parallel()
	need.Root(t)
	pin := need.BPFFS(t) + "/flows"
	pinMap(t, pin, 8)
	env := []string{"MAPGOSSIP_KEY_RING=secret", "MAPGOSSIP_JOIN=# secret", "MAPGOSSIP_SERVICE_HOST=10.0.0.1"}
	p := startAgentIn(t, env, "a", "--capture", "scan", "--map", pin)
	p.wantReady(t)
	out := p.run(t, "status").stdout
	for text, want := range map[string]int{"MAPGOSSIP_KEY_RING is ignored": 1, "MAPGOSSIP_JOIN: the comment": 1, "secret": 0, "SERVICE_HOST": 0} {
		if strings.Count(out, text) != want {
			t.Errorf("status does not have %q %d times:\n%s", text, want, out)
		}
	}
	p.WaitLog(t, "code=environment-mistake")
}
