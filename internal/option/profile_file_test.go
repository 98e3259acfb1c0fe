package option

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/profile"
)

// manualProfile returns the example profile from docs/authors.md.
func manualProfile(t testing.TB) string {
	page, err := os.ReadFile("../../docs/authors.md")
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimPrefix(strings.Split(string(page), "```")[1], "yaml\n")
}

func mapWithProfile(t *testing.T, pin, text string) MapConfig {
	c := MapConfig{Name: pin, Target: "/sys/fs/bpf/nat/" + pin, MapOptions: MapOptions{Profile: filepath.Join(t.TempDir(), "nat.yaml")}}
	if err := os.WriteFile(c.Profile, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return c
}

// A profile file may be UTF-16, or have a byte order mark or CRLF. It still applies
// after the file is removed.
func TestProfileFile(t *testing.T) {
	text := manualProfile(t)
	utf16 := "\xff\xfe" + strings.Join(strings.Split(text, ""), "\x00") + "\x00"
	for _, saved := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n"), utf16} {
		unread := mapWithProfile(t, "connections", saved)
		c := ReadProfiles([]MapConfig{unread})[0]
		if err := os.Remove(c.Profile); err != nil {
			t.Fatal(err)
		}
		got, _ := WithProfile(c)
		if faults := Faults(c); len(faults) > 0 || got.Fields != "value[0:8]: time\n" || got.IdleTimeout != 2*time.Hour || got.Keeps != "reverse=value[8:14]" {
			t.Errorf("%+v, faults %v", got, faults)
		}
		if len(Faults(unread)) == 0 {
			t.Error("a missing file is no fault")
		}
	}
}

// Each mistake in a profile file is reported, whether the map's target is a pin or a pattern.
func TestProfileFileFaults(t *testing.T) {
	for text, want := range map[string]string{
		"":                               "it is empty",
		"maps:\n\t- name: a":             "line 2: a tab",
		"```yaml\nmaps: []":              "line 1: this line is Markdown",
		"maps:\n\u00a0\u00a0- name: a":   "line 2: this line has the invisible character U+00A0",
		"maps:\n  - name: a\u200b":       "line 2: this line has the invisible character U+200B",
		"maps: [{name: a, refresh: 2s}]": "belong under options",
		"maps: [{name: a, options: {keeps: [b=key]}}]":                   "one value a line",
		"maps: [{name: a, options: {keeps: b=key}}]":                     "has no map b",
		"maps: [{name: a, options: {keeps: a}}]":                         "want MAP=KEY",
		"maps: [{name: a, services: {maps: [b], address_bytes: 4}}]":     "has no map b",
		"maps: [{name: a, services: {maps: [a], address_bytes: -1}}]":    "4 or 16 bytes",
		"maps: [{name: a, services: {map: [a]}}]":                        "map is unknown",
		"maps: [{name: a}]\nlocal: b":                                    "into a list",
		"maps: [{name: a}]\nsuggest: always":                             "remove the line",
		"program: x":                                                     "no maps",
		"maps: [{target: /a}]":                                           "target",
		"maps: [{key_bytes: 4}]":                                         "no name",
		"maps: [{name: a}, {name: a}]":                                   "twice",
		"maps: [{name: a}]\nmaps: [{name: a}]":                           "maps",
		"maps: [{name: a}]\n---\nmaps: [{name: b}]":                      "document",
		"maps: [{name: a}]\nlocal: [/sys/fs/bpf/b]":                      "without its directory",
		"maps: [{name: a, fields: {value.seen: time}}]":                  "add its bytes to members",
		"maps: [{name: a, fields: {value: number in b by value}}]":       "add 'tables:",
		"maps: [{name: a, options: {idle_timeout: 1h}}]":                 "unknown option",
		"maps: [{name: a, options: {members: lb-1}}]":                    "unknown option",
		"maps: [{name: a, options: {idle-timeout: 60}}]":                 "with its unit",
		"maps: [{name: a, options: {deletes: owner}}]":                   "want all, newest or none",
		"maps: [{name: a, options: {deletes: newest, direction: send}}]": "leave one out",
	} {
		for _, pin := range []string{"a", "*"} {
			if faults := Faults(mapWithProfile(t, pin, text)); len(faults) != 1 || !strings.Contains(faults[0].Err.Error(), want) {
				t.Errorf("%q for %s: %v, want %q", text, pin, faults, want)
			}
		}
	}
}

// FuzzProfile checks that any accepted profile can be applied to a map.
func FuzzProfile(f *testing.F) {
	f.Add(manualProfile(f))
	f.Add("maps: [{name: a, fields: {value: same}, options: {only: 'key[0:1]=6'}}]")
	for _, name := range profile.Names() {
		if _, err := ProfileOf(MapOptions{Profile: name}); err != nil {
			f.Error(err)
		}
		text, _ := profile.Text(name)
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		o := MapOptions{Profile: "./fuzzed.yaml", ProfileText: text + "\n"}
		p, err := ProfileOf(o)
		if err != nil {
			return
		}
		c := MapConfig{Name: p.Maps[0].Name, Target: "/sys/fs/bpf/a", MapOptions: o}
		Faults(MapConfig{Target: "/sys/fs/bpf/*", MapOptions: o})
		if got, _ := WithProfile(c); len(Faults(c)) == 0 {
			if _, err := schema.ParseFields(got.Fields); err != nil {
				t.Error(err)
			}
		}
	})
}
