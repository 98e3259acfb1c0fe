package main

import (
	"log/slog"
	"net/netip"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

func parsed(t *testing.T, env []string, args ...string) config.Options {
	t.Helper()
	o, err := parseAgent(args, config.EnvironmentOf(env))
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestAgentDefaults(t *testing.T) {
	got := parsed(t, nil, "--map", "/sys/fs/bpf/flows")
	want := config.Options{Config: node.DefaultConfig(), HTTP: api.Endpoint{Network: "tcp", Address: "127.0.0.1:7947"}, LogLevel: slog.LevelInfo, LogFormat: "text"}
	want.Config.Maps = []node.MapConfig{{Name: "flows", Target: "/sys/fs/bpf/flows"}}
	want.Config.Version = readBuild().short()
	want.Config.Node, _ = os.Hostname()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestAgentFlags(t *testing.T) {
	key := strings.Repeat("A", 22) + "=="
	keyring := writeFile(t, "# ours\n\n"+key+"\n  "+key+"  \n", 0o600)
	got := parsed(t, nil,
		"--map", "flows=name:flows,direction=send,events=update", "--map", "acl=id:7",
		"--join", "lb-0", "--join", "[2001:db8::1]:99", "--join=2001:db8::2",
		"--bind", "192.0.2.1:8000", "--advertise", "198.51.100.1", "--node", "lb-1", "--cluster", "edge", "--zone", "east",
		"--keyring", keyring, "--http", "unix:/run/mg.sock", "--capture", "scan", "--scan-interval", "500ms",
		"--sync-interval", "1m", "--max-clock-skew", "2s",
		"--tombstone-min-age", "10m", "--forget-after", "2h", "--state-dir", "/var/lib/mapgossip", "--capture-pins", "/sys/fs/bpf/mapgossip",
		"--log-level", "debug", "--log-format", "json", "--check")
	want := config.Options{
		Config: node.Config{
			Maps: []node.MapConfig{
				{Name: "flows", Target: "name:flows", MapOptions: node.MapOptions{Direction: node.DirectionSend, Events: node.EventsUpdate}},
				{Name: "acl", Target: "id:7"},
			},
			Node: "lb-1", Cluster: "edge", Zone: "east", Version: readBuild().short(),
			Bind: netip.MustParseAddrPort("192.0.2.1:8000"), Advertise: netip.MustParseAddrPort("198.51.100.1:8000"),
			Join: []string{"lb-0", "[2001:db8::1]:99", "2001:db8::2"}, Keyring: [][]byte{make([]byte, 16), make([]byte, 16)},
			Capture: mapwatch.ModeScan, ScanInterval: 500 * time.Millisecond, SyncInterval: time.Minute, MaxClockSkew: 2 * time.Second,
			TombstoneMinAge: 10 * time.Minute, ForgetAfter: 2 * time.Hour, StateDir: "/var/lib/mapgossip", CapturePins: "/sys/fs/bpf/mapgossip",
		},
		HTTP: api.Endpoint{Network: "unix", Address: "/run/mg.sock"}, KeyringFile: keyring, Check: true, LogLevel: slog.LevelDebug, LogFormat: "json",
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// TestSeveralSeeds: commas separate seeds wherever they come from.
func TestSeveralSeeds(t *testing.T) {
	want := []string{"lb-1", "lb-2:99", "[2001:db8::1]:7", "lb-3"}
	file := func(join string) string { return writeFile(t, "maps: [{target: /a}]\njoin: "+join+"\n", 0o600) }
	for name, got := range map[string]config.Options{
		"flags":         parsed(t, nil, "--map", "a=id:1", "--join", "lb-1,lb-2:99", "--join", "[2001:db8::1]:7, lb-3,"),
		"environment":   parsed(t, []string{"MAPGOSSIP_JOIN=lb-1,lb-2:99 [2001:db8::1]:7, lb-3"}, "--map", "a=id:1"),
		"list":          parsed(t, nil, "--config", file(`[lb-1, "lb-2:99,[2001:db8::1]:7", lb-3]`)),
		"text in file":  parsed(t, nil, "--config", file(`lb-1, lb-2:99, [2001:db8::1]:7,lb-3`)),
		"block in file": parsed(t, nil, "--config", file("\n- lb-1,lb-2:99\n- '[2001:db8::1]:7'\n- lb-3")),
	} {
		if !slices.Equal(got.Config.Join, want) {
			t.Errorf("%s: seeds %q, want %q", name, got.Config.Join, want)
		}
	}
	r := invoke(t, nil, "agent", "--config", file("[lb-1,\n  'lb-2,lb-3:http']"))
	if want := `:3: join "lb-3:http": port "http": want a number from 1 to 65535`; !strings.Contains(r.stderr, want) {
		t.Errorf("stderr %q, want %q", r.stderr, want)
	}
}

// TestBadUsage: each fault has its sentence and exit code 2, and prints nothing to
// stdout.
func TestBadUsage(t *testing.T) {
	const address = "want an IP address or an interface, with or without a port, such as 192.0.2.1, [2001:db8::1]:7946 or wg0:7946"
	const duration = "want a duration above zero with its unit, such as 500ms, 10s or 2m"
	ok := []string{"agent", "--node", "n", "--map", "a=id:1"}
	with := func(more ...string) []string { return append(append([]string{}, ok...), more...) }
	for _, test := range []struct {
		args   []string
		env    []string
		stderr []string // lines, without "mapgossip: "
	}{
		{args: []string{"agent", "--node", "n"}, stderr: []string{"no map to replicate: give --map NAME=TARGET at least once, or --config FILE"}},
		{args: []string{"agent", "--map", "flows", "--node", "n"}, stderr: []string{`map "flows": want an absolute pin path, dev:INTERFACE/NAME, name:NAME or NAME=TARGET`}},
		{args: with("--map", "b=id:2,colour=red"), stderr: []string{`map b: unknown option "colour": a comma separates options, which are fields=FIELD:KIND, types=FILE, direction=both|send|receive, events=all|update|delete, evict=local|delete, deletes=all|newest|none, apply=now|takeover, percpu=same|any|sum, key=KIND, loader=fresh|copies, convert=on|off, history=on|off, idle-timeout=DURATION, refresh=DURATION, expire=DURATION, timer=DURATION, keeps=MAP=KEY, free=LIST=PORT, only=CONDITION, into=TARGET, inner=same, group=NAME, profile=NAME, exclude=PATTERN, members=NODE and writers=NODE`}},
		{args: with("--map", "b=id:2,direction=up"), stderr: []string{`map b: direction "up": want both, send or receive`}},
		{args: with("--map", "b=id:2,key=ip4"), stderr: []string{`map b: key "ip4": want ipv4, ipv4-host-order, ipv6, prefix, port, port-host-order, mac or text`}},
		{args: with("--map", "b=id:2,expire=5"), stderr: []string{`map b: expire "5": want a duration above zero with its unit, such as 20s or 5m; leave it out to turn it off`}},
		{args: with("--map", "a=id:2"), stderr: []string{"map a is configured twice: each map needs a NAME of its own"}},
		{args: with("--map", "b=id:1"), stderr: []string{"maps a and b are one and the same target id:1: replicate it under one name"}},
		{args: with("--bind", "lb-1.example:7946"), stderr: []string{`--bind "lb-1.example:7946": ` + address}},
		{args: with("--bind", "10.0.0.1:70000"), stderr: []string{`--bind "10.0.0.1:70000": ` + address}},
		{args: with("--advertise", "10.0.0"), stderr: []string{`--advertise "10.0.0": ` + address}},
		{args: with("--advertise", "0.0.0.0"), stderr: []string{`--advertise "0.0.0.0": other members cannot dial it; give an address of this host`}},
		{args: with("--join", ":7946"), stderr: []string{`--join ":7946": want HOST or HOST:PORT`}},
		{args: with("--join", "lb-1:http"), stderr: []string{`--join "lb-1:http": port "http": want a number from 1 to 65535`}},
		{args: with("--join", "http://lb-1/"), stderr: []string{`--join "http://lb-1/": port "//lb-1/": want a number from 1 to 65535`}},
		{args: with("--http", "7947"), stderr: []string{`--http "7947": want HOST:PORT or unix:PATH; "" turns it off`}},
		{args: with("--http", "unix:"), stderr: []string{`--http "unix:": want a path: unix:/run/mapgossip/http.sock; "" turns it off`}},
		{args: with("--capture", "kprobe"), stderr: []string{`--capture "kprobe": want auto, fexit, fentry or scan`}},
		{args: with("--scan-interval", "5"), stderr: []string{`--scan-interval "5": ` + duration}},
		{args: with("--scan-interval", "0s"), stderr: []string{`--scan-interval "0s": ` + duration}},
		{args: with("--sync-interval", "-1s"), stderr: []string{`--sync-interval "-1s": ` + duration}},
		{args: with("--max-clock-skew", "soon"), stderr: []string{`--max-clock-skew "soon": ` + duration}},
		{args: with("--log-level", "loud"), stderr: []string{`--log-level "loud": want debug, info, warn or error`}},
		{args: with("--log-format", "xml"), stderr: []string{`--log-format "xml": want text or json`}},
		{args: with("--check=perhaps"), stderr: []string{`--check "perhaps": want true or false`}},
		{args: with("--node", "a b"), stderr: []string{`node ID "a b" has the character ' ': use letters, digits and . _ : -`}},
		{args: with("--cluster", ""), stderr: []string{"cluster name is empty"}},
		{args: with("--keyring", "/nonexistent/keys"), stderr: []string{"read keyring /nonexistent/keys: no such file or directory; copy that of another member, or make the first one with 'mapgossip keygen > FILE'"}},
		{args: with("--jion", "lb-1"), stderr: []string{"unknown flag --jion: did you mean --join?"}},
		{args: with("--frobnicate"), stderr: []string{"unknown flag --frobnicate: 'mapgossip agent --help' lists all"}},
		{args: with("-map", "b=id:2"), stderr: []string{"unknown flag -map: long flags have two dashes: --map"}},
		{args: with("--apply", "takeover"), stderr: []string{"--apply is an option of a map: write --map NAME=TARGET,apply=VALUE"}},
		{args: with("-x"), stderr: []string{"unknown flag -x: 'mapgossip agent --help' lists all"}},
		{args: with("--join"), stderr: []string{"--join: needs a value; 'mapgossip agent --help' says which"}},
		{args: []string{"agent", "nat.yaml", "--check"}, stderr: []string{`unexpected argument "nat.yaml": write --config nat.yaml`}},
		{args: with("lb-1"), stderr: []string{`unexpected argument "lb-1": agent takes flags only; 'mapgossip agent --help' lists them`}},
		{args: ok, env: []string{"MAPGOSSIP_SCAN_INTERVAL=5", "MAPGOSSIP_CHECK=perhaps", "MAPGOSSIP_JOIN=a :1"}, stderr: []string{
			`MAPGOSSIP_CHECK "perhaps": want true or false`, `MAPGOSSIP_SCAN_INTERVAL "5": ` + duration, `MAPGOSSIP_JOIN ":1": want HOST or HOST:PORT`}},
		{args: []string{"agent", "--node", "", "--cluster", "a/b", "--bind", "x.y", "--sync-interval", "x"}, stderr: []string{
			`--sync-interval "x": ` + duration, "no map to replicate: give --map NAME=TARGET at least once, or --config FILE", `--bind "x.y": ` + address,
			`cluster name "a/b" has the character '/': use letters, digits and . _ : -`}},

		{args: []string{"members", "--http", ""}, stderr: []string{`--http "": want the address of an agent: HOST:PORT or unix:PATH`}},
		{args: []string{"maps", "-o", "yaml"}, stderr: []string{`--output "yaml": want table or json`}},
		{args: []string{"maps", "-o"}, stderr: []string{"--output: needs a value; 'mapgossip maps --help' says which"}},
		{args: []string{"version", "-o", "yaml"}, stderr: []string{`--output "yaml": want table or json`}},
		{args: []string{"status"}, env: []string{"MAPGOSSIP_OUTPUT=yaml"}, stderr: []string{`MAPGOSSIP_OUTPUT "yaml": want table or json`}},
		{args: []string{"status", "now"}, stderr: []string{`unexpected argument "now": status takes flags only; 'mapgossip status --help' lists them`}},
		{args: []string{"keygen", "3"}, stderr: []string{`unexpected argument "3": keygen takes flags only; 'mapgossip keygen --help' lists them`}},
	} {
		t.Run(strings.Join(append(test.env, test.args...), " "), func(t *testing.T) {
			var want strings.Builder
			for _, line := range test.stderr {
				want.WriteString("mapgossip: " + line + "\n")
			}
			wantResult(t, invoke(t, test.env, test.args...), result{2, "", want.String()})
		})
	}
}
