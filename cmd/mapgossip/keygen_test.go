package main

import (
	"os"
	"testing"

	"github.com/mapgossip/mapgossip/internal/agent/config"
)

func TestKeygenMakesItsFilePrivate(t *testing.T) {
	const comment = "# keys\n"
	for _, test := range []struct {
		text       string
		mode, want os.FileMode
	}{
		{"", 0o644, 0o600},
		{"", 0o640, 0o600},
		{comment, 0o644, 0o600},
		{comment, 0o640, 0o640},
	} {
		path := writeFile(t, test.text, test.mode)
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if code := run(t.Context(), []string{"keygen"}, nil, testPlaces(), file, os.Stderr); code != exitOK {
			t.Fatalf("exit code %d", code)
		}
		stat, err := file.Stat()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := config.ReadPrivateKeyring(path); err != nil || stat.Mode() != test.want {
			t.Errorf("a file with %q and mode %s has got mode %s, want %s; error %v", test.text, test.mode, stat.Mode(), test.want, err)
		}
	}
}
