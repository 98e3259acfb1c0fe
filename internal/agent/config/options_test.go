package config

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

func TestAgentEnvironment(t *testing.T) {
	got := parsed(t, []string{
		"MAPGOSSIP_MAP=/sys/fs/bpf/a \t b=id:2", "MAPGOSSIP_JOIN=lb-0\nlb-1:99", "MAPGOSSIP_BIND=192.0.2.1", "MAPGOSSIP_NODE=from-env",
		"MAPGOSSIP_SCAN_INTERVAL=7s", "MAPGOSSIP_MAX_CLOCK_SKEW=", "MAPGOSSIP_CAPTURE=fexit", "MAPGOSSIP_HTTP=",
		"MAPGOSSIP_CHECK=true", "MAPGOSSIP_LOG_LEVEL=warn", "MAPGOSSIP_PORT=tcp://10.0.0.1:80",
	}, "--node", "from-flag", "--join", "seed")
	c := got.Config
	if len(c.Maps) != 2 || c.Maps[0].Name != "a" || c.Maps[1].Target != "id:2" {
		t.Errorf("maps %v: want the two of MAPGOSSIP_MAP", c.Maps)
	}
	if len(c.Join) != 1 || c.Join[0] != "seed" || c.Node != "from-flag" {
		t.Errorf("join %v, node %s: want those of the command line", c.Join, c.Node)
	}
	if c.Bind != netip.MustParseAddrPort("192.0.2.1:7946") || c.ScanInterval != 7*time.Second || c.Capture != mapwatch.ModeFexit || !got.Check || got.LogLevel != slog.LevelWarn {
		t.Errorf("%+v: want what the environment says", got)
	}
	if c.MaxClockSkew != node.DefaultMaxClockSkew {
		t.Errorf("max clock skew %s: an empty variable counts as not set", c.MaxClockSkew)
	}
	if !got.HTTP.Off() {
		t.Errorf("http %s: an empty MAPGOSSIP_HTTP turns it off", got.HTTP)
	}
}

func TestHTTPOff(t *testing.T) {
	if o := parsed(t, []string{"MAPGOSSIP_HTTP=127.0.0.1:1"}, "--map", "a=id:1", "--http="); !o.HTTP.Off() {
		t.Errorf("http %s, want off", o.HTTP)
	}
}

// TestBindPort: --bind takes :PORT, as --http and --metrics do.
func TestBindPort(t *testing.T) {
	for text, want := range map[string]string{":7956": "0.0.0.0:7956", "::": "[::]:7946", "::1": "[::1]:7946"} {
		if got := parsed(t, nil, "--map", "a=id:1", "--bind", text).Config.Bind; got.String() != want {
			t.Errorf("--bind %s: %s, want %s", text, got, want)
		}
	}
}

// TestInterfaces: --bind and --advertise take an interface, with or without a port.
func TestInterfaces(t *testing.T) {
	for _, c := range []struct{ bind, advertise, wantBind, wantAdvertise string }{
		{"wg0", "", "wg0:7946", ""},
		{":8000", "eth0.100", "0.0.0.0:8000", "eth0.100:8000"},
		{"wg0:8000", "wg0:9000", "wg0:8000", "wg0:9000"},
		{"eth0:8000", "192.0.2.1", "eth0:8000", "192.0.2.1:8000"},
	} {
		got := parsed(t, nil, "--map", "a=id:1", "--bind", c.bind, "--advertise", c.advertise).Config
		if got.BindText() != c.wantBind || got.AdvertiseText() != c.wantAdvertise {
			t.Errorf("%+v: bind %s, advertise %s", c, got.BindText(), got.AdvertiseText())
		}
	}
}

// TestFlagEqualsFile: a map is the same whether --map or the configuration file describes it.
func TestFlagEqualsFile(t *testing.T) {
	file := writeFile(t, "maps: [{target: 'name:clients', types: /lib/quota.o, fields: {value.packets: count up, 'value[8:16]': local}}]", 0o600)
	want := parsed(t, nil, "--config", file).Config.Maps[0]
	got := parsed(t, nil, "--map", "name:clients,types=/lib/quota.o,fields=value.packets:count up,value[8:16]:local").Config.Maps[0]
	if got != want || got.Name != "clients" || got.Types == "" {
		t.Errorf("--map gives %+v, and the file %+v", got, want)
	}
}

func TestParseAddress(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{"192.0.2.1", "192.0.2.1:1"}, {"192.0.2.1:5", "192.0.2.1:5"}, {"[192.0.2.1]:5", "192.0.2.1:5"}, {"2001:db8::1", "[2001:db8::1]:1"},
		{"[2001:db8::1]", "[2001:db8::1]:1"}, {"[2001:db8::1]:5", "[2001:db8::1]:5"}, {"[fe80::1%eth0]:5", "[fe80::1%eth0]:5"}, {"::", "[::]:1"},
	} {
		got, err := parseAddress(test.text, 1)
		if err != nil || got.String() != test.want {
			t.Errorf("parseAddress(%q) = %v, %v, want %s", test.text, got, err, test.want)
		}
	}
	for _, text := range []string{"", "host", "192.0.2.1:", ":5", "[192.0.2.1", "192.0.2.1:5:5"} {
		if got, err := parseAddress(text, 1); err == nil {
			t.Errorf("parseAddress(%q) = %v, want an error", text, got)
		}
	}
}

func TestLogLevels(t *testing.T) {
	for text, want := range map[string]slog.Level{"INFO": slog.LevelInfo, "Warning": slog.LevelWarn, "warn": slog.LevelWarn, "WARN": slog.LevelWarn, "Error": slog.LevelError, "err": slog.LevelError, "Debug": slog.LevelDebug} {
		if o, err := Load([]string{"--map", "/sys/fs/bpf/flows", "--log-level", text}, nil, Places{}); err != nil || o.LogLevel != want {
			t.Errorf("%s: %v, %v", text, o.LogLevel, err)
		}
	}
}

func TestDurationsTakeDays(t *testing.T) {
	file := writeFile(t, "tombstone-min-age: 1d\nmaps: [{target: /sys/fs/bpf/flows, idle-timeout: 5d}]\n", 0o600)
	o, err := Load([]string{"--config", file, "--forget-after", "1d12h"}, Environment{"MAPGOSSIP_MAX_CLOCK_SKEW": "0.5d"}, Places{})
	if err != nil {
		t.Fatal(err)
	}
	if c := o.Config; c.TombstoneMinAge != 24*time.Hour || c.Maps[0].IdleTimeout != 120*time.Hour || c.ForgetAfter != 36*time.Hour || c.MaxClockSkew != 12*time.Hour {
		t.Errorf("%+v", c)
	}
	if o, err = Load([]string{"--map", "/sys/fs/bpf/flows,idle-timeout=2d"}, nil, Places{}); err != nil || o.Config.Maps[0].IdleTimeout != 48*time.Hour {
		t.Errorf("%+v, %v", o.Config.Maps, err)
	}
}

// The standard file is read only by an agent that is given neither a file nor a map.
func TestAgentReadsStandardFile(t *testing.T) {
	standard, other := writeFile(t, exampleMaps, 0o600), writeFile(t, exampleMaps, 0o600)
	for _, test := range []struct {
		standard, args, want string
		valid                bool
	}{
		{standard, "--check", standard, true},
		{standard, "--check --config " + other, other, true},
		{standard, "--check --map a=id:1", "", true},
		{standard, "", standard, true},
		{standard, "--map a=id:1", "", true},
		{standard + ".absent", "--check", "", false},
	} {
		c := newAgentSource(nil)
		c.SetPlaces(Places{Config: test.standard})
		must(t, c.ParseAgent(append(strings.Fields(test.args), "--insecure", "--state-dir", t.TempDir())))
		if o, err := c.Options(); o.File != test.want || (err == nil) != test.valid {
			t.Errorf("%+v: file %q, error %v", test, o.File, err)
		}
	}
}

func TestAgentNamesMissingStandardFile(t *testing.T) {
	c := newAgentSource(nil)
	absent := t.TempDir() + "/agent.yaml"
	c.SetPlaces(Places{Config: absent})
	must(t, c.ParseAgent(nil))
	if _, err := c.Options(); err == nil || !strings.Contains(err.Error(), absent+" does not exist: create") {
		t.Errorf("%v, want the name of the file that the agent has looked for", err)
	}
}
