package mapgossip_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip"
)

func tempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Neither the environment nor the daemon's own settings change the result.
func TestLoadConfig(t *testing.T) {
	t.Setenv("MAPGOSSIP_CLUSTER", "other")
	got, err := mapgossip.LoadConfig(tempFile(t, `
node: lb-1
join: [lb-2]
metrics: :7948
operator: [root]
log-level: debug
maps:
  - {target: /sys/fs/bpf/flows, types: /nat.o, fields: {value.seen: time}}
  - {target: /sys/fs/bpf/addr-v4, profile: dnsdist}
`))
	want := mapgossip.DefaultConfig()
	want.Node, want.Join = "lb-1", []string{"lb-2"}
	want.Maps = []mapgossip.MapConfig{
		{Name: "flows", Target: "/sys/fs/bpf/flows", MapOptions: mapgossip.MapOptions{Types: "/nat.o", Fields: "value.seen: time\n"}},
		{Name: "addr-v4", Target: "/sys/fs/bpf/addr-v4", MapOptions: mapgossip.MapOptions{Profile: "dnsdist"}},
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v, %v\nwant %+v", got, err, want)
	}
}

func TestLoadConfigSavesRotatedKeys(t *testing.T) {
	old, next := []byte(strings.Repeat("A", 16)), []byte(strings.Repeat("B", 16))
	keyring := tempFile(t, "QUFBQUFBQUFBQUFBQUFBQQ== # old\n")
	t.Chdir(filepath.Dir(keyring))
	config, err := mapgossip.LoadConfig(tempFile(t, "keyring: "+filepath.Base(keyring)))
	if err != nil || !reflect.DeepEqual(config.Keyring, [][]byte{old}) {
		t.Fatalf("keys %q, %v", config.Keyring, err)
	}
	t.Chdir(t.TempDir())
	rotated := [][]byte{next, old}
	if err := config.KeepKeyring(rotated); err != nil {
		t.Fatal(err)
	}
	if keys, err := mapgossip.LoadKeyring(keyring); err != nil || !reflect.DeepEqual(keys, rotated) {
		t.Errorf("keys %q, %v", keys, err)
	}
}

// LoadConfig reports what the agent reports for each broken file, except that maps are optional.
func TestLoadConfigHasTheAgentsMessages(t *testing.T) {
	t.Chdir("cmd/mapgossip")
	files, err := filepath.Glob("testdata/config/*.yaml")
	if err != nil || len(files) < 30 {
		t.Fatalf("%d files: %v", len(files), err)
	}
	for _, file := range files {
		stderr, err := os.ReadFile(strings.TrimSuffix(file, ".yaml") + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		var got, want string
		for line := range strings.Lines(string(stderr)) {
			if !strings.Contains(line, "no map to replicate") {
				want += strings.TrimPrefix(line, "mapgossip: ")
			}
		}
		if _, err = mapgossip.LoadConfig(file); err != nil {
			got = err.Error() + "\n"
		}
		if got != want || errors.Is(err, mapgossip.ErrConfig) != (want != "") {
			t.Errorf("%s:\n%swant:\n%s", file, got, want)
		}
	}
}

func TestLoadUnusableFiles(t *testing.T) {
	if _, err := mapgossip.LoadConfig(filepath.Join(t.TempDir(), "missing")); !errors.Is(err, fs.ErrNotExist) || !errors.Is(err, mapgossip.ErrConfig) {
		t.Errorf("missing file: %v", err)
	}
	if _, err := mapgossip.LoadConfig(""); !errors.Is(err, mapgossip.ErrConfig) || !strings.Contains(err.Error(), "the path is empty") {
		t.Errorf("empty path: %v", err)
	}
	_, err := mapgossip.LoadKeyring(tempFile(t, "#\nsecret!\n"))
	if !errors.Is(err, mapgossip.ErrConfig) || !strings.Contains(err.Error(), "line 2: not base64") || strings.Contains(err.Error(), "secret") {
		t.Errorf("invalid key: %v", err)
	}
}

func TestLoadRefusesKeyThatEveryUserCanRead(t *testing.T) {
	keyring := tempFile(t, "QUFBQUFBQUFBQUFBQUFBQQ==\n")
	if err := os.Chmod(keyring, 0o644); err != nil {
		t.Fatal(err)
	}
	_, ofKeyring := mapgossip.LoadKeyring(keyring)
	_, ofConfig := mapgossip.LoadConfig(tempFile(t, "keyring: "+keyring))
	for _, err := range []error{ofKeyring, ofConfig} {
		if !errors.Is(err, mapgossip.ErrConfig) || !strings.Contains(err.Error(), "chmod 600") {
			t.Errorf("error %v", err)
		}
	}
}
