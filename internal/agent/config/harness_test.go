package config

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

func parsed(t *testing.T, env []string, args ...string) Options {
	t.Helper()
	o, err := Load(args, EnvironmentOf(env), Places{})
	if err != nil {
		t.Fatal(err)
	}
	return o
}

// writeFile creates a file with that mode for one test.
func writeFile(t *testing.T, text string, mode os.FileMode) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, mode); err != nil {
		t.Fatal(err)
	}
	return path
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testKey returns a key of 16 equal letters, and its base64.
func testKey(letter string) (line string, key []byte) {
	key = []byte(strings.Repeat(letter, 16))
	return base64.StdEncoding.EncodeToString(key), key
}

// agentFlags returns the flags that /v1/config reports.
func agentFlags() (names []string) {
	newAgentSource(nil).flags.VisitAll(func(f *pflag.Flag) {
		if f.Name != "check" {
			names = append(names, f.Name)
		}
	})
	return names
}

// keyLine is a valid keyring of one key.
const keyLine = "QUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUFBQUE=\n"
