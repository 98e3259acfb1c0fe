package config

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
	"github.com/mapgossip/mapgossip/node"
)

// A mistake in the option "only" must never share more elements than the user meant.
func TestOnlyAsTyped(t *testing.T) {
	for only, want := range map[string]string{
		`[]`:                     "only is empty",
		`" "`:                    "only is empty",
		`[" "]`:                  "only is empty",
		"key[0:1]=1, key[1:2]=2": `joined by "and" and "or"`,
		"key[0:4]=192.0.2.0/24\n    profile: cilium-dsr":                    "is for the elements with key[13:14]=4",
		"key[0:4]=192.0.2.0/24 and key[13:14] = 4\n    profile: cilium-dsr": "[] []",
		"\n      - key[0:1]=1\n      - value[0:16]=2001:db8::/32":           "[] []",
	} {
		f := ParseFile("agent.yaml", []byte("maps:\n  - target: /sys/fs/bpf/cilium_ct4_global\n    only: "+only+"\n"))
		if got := fmt.Sprint(f.Faults, option.Faults(f.Maps[0].MapConfig)); !strings.Contains(got, want) {
			t.Errorf("only: %s has the faults %s, want %q", only, got, want)
		}
	}
}

// A configuration file gives the same options as the equivalent command line.
func TestConfigFile(t *testing.T) {
	keyring := writeFile(t, keyLine, 0o600)
	file := writeFile(t, `
node: 1e3                 # values are taken as they are written
cluster: yes
zone: 2
join: [lb-0, "[2001:db8::1]:99"]
bind: 192.0.2.1:8000
advertise: 198.51.100.1
keyring: &keyring `+keyring+`
http: ""
metrics: :7948
capture: scan
scan-interval: 500ms
state-dir: /var/lib/mapgossip
log-level: debug
maps:
  - name: flows
    target: name:flows
    direction: &direction send
    events: update
  - name: acl
    target: /sys/fs/bpf/a,b=c
    direction: *direction
    types: /nat.o
    fields:
      key.ifindex: interface
      value[8:16]: time jiffies/256
      value.legs[0].port: local initial when type=NAT,proto=6
`, 0o600)
	got := parsed(t, nil, "--config", file)
	want := parsed(t, nil, "--node", "1e3", "--cluster", "yes", "--zone", "2", "--join", "lb-0", "--join", "[2001:db8::1]:99", "--bind", "192.0.2.1:8000",
		"--advertise", "198.51.100.1", "--keyring", keyring, "--http", "", "--metrics", ":7948", "--capture", "scan", "--scan-interval", "500ms",
		"--state-dir", "/var/lib/mapgossip", "--log-level", "debug", "--map", "flows=name:flows,direction=send,events=update", "--map", "x=id:1")
	want.File, want.FileSum = file, got.FileSum
	want.Config.Maps[1] = node.MapConfig{Name: "acl", Target: "/sys/fs/bpf/a,b=c", MapOptions: node.MapOptions{Direction: node.DirectionSend, Types: "/nat.o",
		Fields: "key.ifindex: interface\nvalue[8:16]: time jiffies/256\nvalue.legs[0].port: local initial when type=NAT,proto=6\n"}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

// A repeatable option of a map also accepts its values on one line, as "join" does.
func TestWordForList(t *testing.T) {
	const text = "maps:\n  - target: /sys/fs/bpf/lb/*\n    exclude: '*_stats, debug'\n    members: lb-1, lb-*\n"
	m := parsed(t, nil, "--node", "lb-1", "--config", writeFile(t, text, 0o600)).Config.Maps[0]
	if m.Exclude != "*_stats\ndebug" || m.Members != "lb-1\nlb-*" {
		t.Errorf("exclude %q, members %q", m.Exclude, m.Members)
	}
}

// A flag overrides the environment, and the environment overrides the file.
func TestConfigOrder(t *testing.T) {
	file := writeFile(t, "join: [file]\nnode: file\ncluster: file\nsync-interval: 3s\nmaps: [{target: /file}]\n", 0o600)
	env := []string{"MAPGOSSIP_CONFIG=" + file, "MAPGOSSIP_NODE=env", "MAPGOSSIP_CLUSTER=env", "MAPGOSSIP_JOIN="}
	c := parsed(t, env, "--node", "flag").Config
	if c.Node != "flag" || c.Cluster != "env" || c.SyncInterval != 3*time.Second || len(c.Join) != 1 || c.Join[0] != "file" || c.Maps[0].Target != "/file" {
		t.Errorf("%+v", c)
	}
	c = parsed(t, env, "--map", "/flag", "--join", "flag").Config
	if len(c.Maps) != 1 || c.Maps[0].Target != "/flag" || len(c.Join) != 1 || c.Join[0] != "flag" {
		t.Errorf("%+v: want the lists of the command line alone", c)
	}
}

// deploy/agent.yaml is valid, and so is each of its commented-out settings.
func TestExampleConfigFile(t *testing.T) {
	const example = "../../../deploy/agent.yaml"
	text, err := os.ReadFile(example)
	if err != nil {
		t.Fatal(err)
	}
	keyring := writeFile(t, keyLine, 0o600)
	text = bytes.ReplaceAll(text, []byte("/etc/mapgossip/keyring"), []byte(keyring))
	text = bytes.ReplaceAll(text, []byte("/etc/mapgossip/on-event"), []byte("/bin/true"))
	parsed(t, nil, "--config", writeFile(t, string(text), 0o600))

	all := regexp.MustCompile(`(?m)^#( *[a-z-_. ]+: )`).ReplaceAll(text, []byte("$1"))
	c := newAgentSource(nil)
	must(t, c.ParseAgent([]string{"--config", writeFile(t, string(all), 0o600)}))
	if _, err := c.Options(); err != nil {
		t.Error(err)
	}
	for _, name := range agentFlags() {
		if name != "config" && !c.fromFile[name] {
			t.Errorf("%s lacks %s", example, name)
		}
	}
	names := []string{"fields", "types"}
	for _, o := range node.Options() {
		names = append(names, o.Name)
	}
	for _, option := range names {
		if !bytes.Contains(all, []byte(" "+option+": ")) {
			t.Errorf("%s lacks the option %s of a map", example, option)
		}
	}
}

// FuzzConfigFile checks that each error names an existing line, whatever the file contains.
func FuzzConfigFile(f *testing.F) {
	files, err := filepath.Glob("../../../cmd/mapgossip/testdata/config/*.yaml")
	if err != nil {
		f.Fatal(err)
	}
	for _, file := range append(files, "../../../deploy/agent.yaml") {
		text, err := os.ReadFile(file)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, err := range ParseFile("f", text).Faults {
			var fault fileFault
			if !errors.As(err, &fault) || fault.line < 1 || fault.line > len(textfile.Lines(string(text))) {
				t.Errorf("%q: %v", text, err)
			}
		}
	})
}

// The encoding and the line breaks of a file do not change its meaning.
func TestFilesAsSaved(t *testing.T) {
	const config = "log-level: warn\nmaps:\n  - target: /sys/fs/bpf/flows\n"
	const key = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
	wide := func(order binary.AppendByteOrder, text string) string {
		b := order.AppendUint16(nil, 0xfeff)
		for _, unit := range utf16.Encode([]rune(text)) {
			b = order.AppendUint16(b, unit)
		}
		return string(b)
	}
	for name, saved := range map[string]func(string) string{
		"as it is":              func(text string) string { return text },
		"byte order mark":       func(text string) string { return "\ufeff" + text },
		"UTF-16, little endian": func(text string) string { return wide(binary.LittleEndian, text) },
		"UTF-16, big endian":    func(text string) string { return wide(binary.BigEndian, text) },
		"CRLF":                  func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") },
		"CR":                    func(text string) string { return strings.ReplaceAll(text, "\n", "\r") },
		"a pasted comment":      func(text string) string { return "#\u00a0from\u200b a page\n" + text },
	} {
		o, err := Load([]string{"--config", writeFile(t, saved(config), 0o600)}, nil, Places{})
		if err != nil || o.LogLevel != slog.LevelWarn || len(o.Config.Maps) != 1 || o.Config.Maps[0].Name != "flows" {
			t.Errorf("%s: %+v, %v", name, o.Config.Maps, err)
		}
		for _, line := range []string{key, `"` + key + `"`} {
			if keys, err := ReadKeyring(writeFile(t, saved("# first\n"+line+" \n"), 0o600)); err != nil || len(keys) != 1 || len(keys[0]) != 32 {
				t.Errorf("keyring, %s: %d keys, %v", name, len(keys), err)
			}
		}
	}
	if keys, err := ReadKeyring(writeFile(t, "\u00a0"+key+"\u200b\u00a0# first\n\ufeff"+key, 0o600)); err != nil || len(keys) != 2 {
		t.Errorf("a pasted keyring: %d keys, %v", len(keys), err)
	}
}

// The parser decides what is YAML. What it refuses, or would misread, is explained.
func TestPastedText(t *testing.T) {
	for text, want := range map[string]string{
		"{\n\t\"maps\": [\n\t\t{\"target\": \"/a\"}\n\t]\n}\n": "[]",
		"node: a\n\t\n#\tb\n":                          "[]",
		"{\n\t\"node\": @a\n}\n":                       "f:2: a value cannot begin",
		"maps:\n  - target: /a\n\tdirection: send\n":   "f:3: a tab indents",
		"node: a\rjoin:\r\t- b\r":                      "f:3: a tab indents",
		"node: a\rzone\rcluster: b\r":                  "f:2: want NAME: VALUE",
		"```yaml\nnode: a\n```\n":                      "f:1: this line is Markdown",
		"node: a\n```\n":                               "f:2: this line is Markdown",
		"node:\u00a0a\nmaps:\n":                        "f:1: this line has the invisible character U+00A0",
		"maps:\n\u00a0\u00a0- target: /a\n":            "f:2: this line has the invisible character U+00A0",
		"node: a\nstate-dir: /var/lib/a\u200b\n":       "f:2: this line has the invisible character U+200B",
		"maps:\n  - only: |\n      a\n      b\u00a0\n": "f:4: this line has the invisible character U+00A0",
	} {
		if got := fmt.Sprint(ParseFile("f", []byte(text)).Faults); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}
