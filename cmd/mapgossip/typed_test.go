package main

import (
	"encoding/binary"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"github.com/mapgossip/mapgossip/test/need"
)

// TestFilesAsSaved: what editors and web pages leave in a file changes nothing.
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
		"as it is":               func(text string) string { return text },
		"byte order mark":        func(text string) string { return "\ufeff" + text },
		"UTF-16, little endian":  func(text string) string { return wide(binary.LittleEndian, text) },
		"UTF-16, big endian":     func(text string) string { return wide(binary.BigEndian, text) },
		"CRLF":                   func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") },
		"CR":                     func(text string) string { return strings.ReplaceAll(text, "\n", "\r") },
		"blanks that do not end": func(text string) string { return strings.ReplaceAll(text, " ", "\u00a0") },
	} {
		o, err := parseAgent([]string{"--config", writeFile(t, saved(config), 0o600)}, nil)
		if err != nil || o.level != slog.LevelWarn || len(o.config.Maps) != 1 || o.config.Maps[0].Name != "flows" {
			t.Errorf("%s: %+v, %v", name, o.config.Maps, err)
		}
		for _, line := range []string{key, `"` + key + `"`} {
			if keys, err := readKeyring(writeFile(t, saved("# first\n"+line+" \n"), 0o600)); err != nil || len(keys) != 1 || len(keys[0]) != 32 {
				t.Errorf("keyring, %s: %d keys, %v", name, len(keys), err)
			}
		}
	}
	if _, err := parseAgent([]string{"--config", writeFile(t, "```yaml\n"+config+"```\n", 0o600)}, nil); err == nil || !strings.Contains(err.Error(), ":1: this line is Markdown: remove it") {
		t.Error(err)
	}
}

func TestLogLevels(t *testing.T) {
	for text, want := range map[string]slog.Level{"INFO": slog.LevelInfo, "Warning": slog.LevelWarn, "warn": slog.LevelWarn, "WARN": slog.LevelWarn, "Error": slog.LevelError, "err": slog.LevelError, "Debug": slog.LevelDebug} {
		if o, err := parseAgent([]string{"--map", "/sys/fs/bpf/flows", "--log-level", text}, nil); err != nil || o.level != want {
			t.Errorf("%s: %v, %v", text, o.level, err)
		}
	}
}

// TestOpenHTTPWarns: --http shows all content, so an address that other hosts reach is worth a word.
func TestOpenHTTPWarns(t *testing.T) {
	path := filepath.Join(need.BPFFS(t), "flows")
	pinMap(t, path, 8)
	for address, warns := range map[string]bool{"0.0.0.0:0": true, "127.0.0.1:0": false, "unix:" + filepath.Join(t.TempDir(), "s"): false, "": false} {
		r := invoke(t, nil, "agent", "--check", "--node", "n", "--bind", freePort(t), "--map", path, "--http", address)
		if strings.Contains(r.stderr, "can read the content of all maps") != warns || warns && !strings.Contains(r.stderr, "--metrics") {
			t.Errorf("%q: %s", address, r.stderr)
		}
	}
}

func TestDurationsTakeDays(t *testing.T) {
	file := writeFile(t, "tombstone-min-age: 1d\nmaps: [{target: /sys/fs/bpf/flows, idle-timeout: 5d}]\n", 0o600)
	o, err := parseAgent([]string{"--config", file, "--forget-after", "1d12h"}, environment{"MAPGOSSIP_MAX_CLOCK_SKEW": "0.5d"})
	if err != nil {
		t.Fatal(err)
	}
	if c := o.config; c.TombstoneMinAge != 24*time.Hour || c.Maps[0].IdleTimeout != 120*time.Hour || c.ForgetAfter != 36*time.Hour || c.MaxClockSkew != 12*time.Hour {
		t.Errorf("%+v", c)
	}
	if o, err = parseAgent([]string{"--map", "/sys/fs/bpf/flows,idle-timeout=2d"}, nil); err != nil || o.config.Maps[0].IdleTimeout != 48*time.Hour {
		t.Errorf("%+v, %v", o.config.Maps, err)
	}
}

// TestCommentAfterKey: the comment is no part of the key, and stays with it when the agent writes the file.
func TestCommentAfterKey(t *testing.T) {
	const one, two = "AAAAAAAAAAAAAAAAAAAAAA==", "AQEBAQEBAQEBAQEBAQEBAQ=="
	path := writeFile(t, "\ufeff# old\r\n\""+one+"\"  # since May\r\n"+two+"#new\r\n", 0o600)
	keys, err := readKeyring(path)
	if err != nil || len(keys) != 2 {
		t.Fatalf("%d keys, %v", len(keys), err)
	}
	if err := keepKeyring(path, [][]byte{keys[1], keys[0]}); err != nil {
		t.Fatal(err)
	}
	if got, _ := os.ReadFile(path); string(got) != two+" #new\n# old\n"+one+" # since May\n" {
		t.Errorf("%q", got)
	}
}

// TestKeyringWithEnforcedFIPS: Go then refuses memberlist's use of AES-GCM. Another start does not help.
func TestKeyringWithEnforcedFIPS(t *testing.T) {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	agent := exec.CommandContext(t.Context(), self, "agent", "--check", "--map", "/nonexistent/flows", "--bind", freePort(t), "--http", "",
		"--keyring", writeFile(t, "AAAAAAAAAAAAAAAAAAAAAA==\n", 0o600))
	agent.Env = []string{asProgram + "=1", "GODEBUG=fips140=only"}
	if out, _ := agent.CombinedOutput(); agent.ProcessState.ExitCode() != exitUsage || !strings.Contains(string(out), "fips140=on,") {
		t.Errorf("%v: %s", agent.ProcessState, out)
	}
}
