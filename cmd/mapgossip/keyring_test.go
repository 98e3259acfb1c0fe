package main

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/agent/config"
)

func TestKeyringFaults(t *testing.T) {
	const short = "c2hvcnQ="
	for _, test := range []struct{ text, want string }{
		{"", "read keyring FILE: no key in it; copy the file of another member, or make the first one with 'mapgossip keygen > FILE'"},
		{"# none\n\n", "read keyring FILE: no key in it; copy the file of another member, or make the first one with 'mapgossip keygen > FILE'"},
		{"#\nsecret!\n" + short + "\n", "read keyring FILE, line 2: not base64; 'mapgossip keygen' makes a key\nread keyring FILE, line 3: the key has 5 bytes: want 16, 24 or 32"},
		{strings.Repeat("A", 64<<10+1), "read keyring FILE: more than 65536 bytes: is this the right file?"},
	} {
		path := writeFile(t, test.text, 0o600)
		keys, err := config.ReadKeyring(path)
		if want := strings.ReplaceAll(test.want, "FILE", path); err == nil || err.Error() != want {
			t.Errorf("%.20q: keys %d, error %v\nwant %s", test.text, len(keys), err, want)
		}
	}
	dir := t.TempDir()
	if _, err := config.ReadKeyring(dir); err == nil || err.Error() != "read keyring "+dir+": is a directory" {
		t.Errorf("keyring is a directory: %v", err)
	}
	key := strings.TrimSpace(invoke(t, nil, "keygen").stdout)
	for _, r := range []result{invoke(t, nil, "keys", "install", key), invoke(t, nil, "agent", "--map", "flows=/x", "--keyring", key)} {
		if r.code != 2 || strings.Contains(r.stderr, key) || !strings.Contains(r.stderr, "not the key") {
			t.Errorf("a key for a file: %+v", r)
		}
	}
}

func TestKeygenMakesAKeyring(t *testing.T) {
	first, second := invoke(t, nil, "keygen"), invoke(t, nil, "keygen")
	if first.code != 0 || first.stderr != "" || first.stdout == second.stdout {
		t.Fatalf("keygen: %+v, %+v", first, second)
	}
	keys, err := config.ReadKeyring(writeFile(t, first.stdout+second.stdout, 0o600))
	if err != nil || len(keys) != 2 || len(keys[0]) != 32 {
		t.Fatalf("keys %d, error %v", len(keys), err)
	}
	if base64.StdEncoding.EncodeToString(keys[0])+"\n" != first.stdout {
		t.Error("the first line is not the first key")
	}
}

// testKey returns a key of 16 equal letters, and its base64.
func testKey(letter string) (line string, key []byte) {
	key = []byte(strings.Repeat(letter, 16))
	return base64.StdEncoding.EncodeToString(key), key
}
