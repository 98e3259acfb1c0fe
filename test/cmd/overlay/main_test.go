package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestEdit uses a made-up GOROOT, so that it passes with every release of Go.
func TestEdit(t *testing.T) {
	known := toolchain{GOROOT: t.TempDir(), GOVERSION: knownGo + ".3"}
	if err := os.Mkdir(known.path(""), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(known.path("a.go"), []byte("package a\nfunc f() {\n\tx(x)\n}\nfunc g() {\n\tx(y)\n}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	files, err := known.edit([]edit{{"a.go", "func f(", "", "first()"}, {"a.go", "func g(", "x", "z"}})
	if want := "package a\nfunc f() { first();\n\tx(x)\n}\nfunc g() {\n\tz(y)\n}\n"; err != nil || files["a.go"] != want {
		t.Errorf("got %q and %v, want %q", files["a.go"], err, want)
	}
	for _, test := range []struct {
		installed toolchain
		edit      edit
		want      string
	}{
		{toolchain{GOVERSION: "go1.99.0"}, edit{}, "this Go is go1.99.0"},
		{toolchain{known.GOROOT, knownGo, filepath.Dir(known.GOROOT)}, edit{}, "module cache"},
		{known, edit{file: "b.go"}, "no such file"},
		{known, edit{"a.go", "func h(", "", "z"}, "no declaration"},
		{known, edit{"a.go", "func f(", "y", "z"}, "0 times"},
		{known, edit{"a.go", "func f(", "x", "z"}, "2 times"},
	} {
		if _, err := test.installed.edit([]edit{test.edit}); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("got %v, want %q", err, test.want)
		}
	}
}
