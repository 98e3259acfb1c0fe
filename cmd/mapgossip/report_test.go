package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// unpack returns the files of a report by name, without their folder.
func unpack(t *testing.T, archive []byte) map[string]string {
	t.Helper()
	compressed, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		t.Fatal(err)
	}
	files := make(map[string]string)
	for r := tar.NewReader(compressed); ; {
		header, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		files[filepath.Base(header.Name)] = string(text)
	}
}

// TestReport: the archive has what the list says, and nothing of a map's content.
func TestReport(t *testing.T) {
	journal(t, "echo time=now level=INFO msg=$1 key=7; echo 'main.crash({_, 0x2a}, 0x2b?, ...)'; echo 'why (--map)'")
	h := newMux(fake.Node{State: fake.Sick()})
	at := agentAt(t, h)
	name := filepath.Join(t.TempDir(), "report.tar.gz")
	r := invoke(t, nil, "report", name, "--http", at, "-o", "json")
	if r.code != 0 || r.stderr != "" {
		t.Fatalf("%+v", r)
	}
	stat, err := os.Stat(name)
	if err != nil || stat.Mode().Perm() != 0o600 {
		t.Errorf("%v, %v: want a file for this user only", stat, err)
	}
	archive, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	files := unpack(t, archive)
	var list struct {
		File  string
		Files []reported
	}
	if err := json.Unmarshal([]byte(r.stdout), &list); err != nil || list.File != name || len(list.Files) != len(files) {
		t.Errorf("%v: %s lists %d files, the archive has %d", err, list.File, len(list.Files), len(files))
	}
	for _, f := range list.Files {
		if text, ok := files[f.Name]; !ok || len(text) != f.Bytes || f.Bytes == 0 || f.What == "" || f.Error != "" {
			t.Errorf("%+v has %d bytes in the archive", f, len(text))
		}
	}
	if want := answerOf(t, h, "/v1/status"); files["status.json"] != want {
		t.Errorf("status.json:\n%s\nwant:\n%s", files["status.json"], want)
	}
	for name, want := range map[string]string{"host.txt": "Linux version", "log.txt": "msg=--unit=mapgossip key=\"[left out]\"\nmain.crash(...)\n[left out]\n", "metrics.txt": "mapgossip_", "goroutines.txt": "ServeHTTP(...)\n"} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s has no %q:\n%s", name, want, files[name])
		}
	}
	content := fake.Entry()
	for name, text := range files {
		if strings.Contains(text, content.Key) || strings.Contains(text, content.Value) {
			t.Errorf("%s has content of the map", name)
		}
	}

	again := invoke(t, nil, "report", name, "--http", at)
	wantResult(t, again, result{1, "", "mapgossip: write report: " + name + " is there already: give another FILE\n"})
	piped := invoke(t, nil, "report", "-", "--http", at)
	if got := unpack(t, []byte(piped.stdout)); piped.code != 0 || len(got) != len(files) || !strings.Contains(piped.stderr, "no encryption keys") {
		t.Errorf("to stdout: code %d, %d files, %s", piped.code, len(got), piped.stderr)
	}
	wantResult(t, invoke(t, nil, "report", "a", "b"), result{2, "", "mapgossip: report takes at most one argument, FILE; 'mapgossip report --help' says which\n"})
}

// journal puts a journalctl into the PATH that runs this script.
func journal(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "journalctl"), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
}

// TestReportWithoutAnswers: the report has what there is, and says why the rest is missing.
// That may be the log only, of an agent that does not start.
func TestReportWithoutAnswers(t *testing.T) {
	journal(t, "exit 0")
	dir, nobody := t.TempDir(), freePort(t)
	if r := invoke(t, nil, "report", dir+"/none", "--http", nobody); r.code != 1 || !strings.Contains(r.stderr, "connection refused") {
		t.Errorf("%+v", r)
	}
	at := agentAt(t, newMux(fake.Node{Err: node.ErrStopped}))
	r := invoke(t, nil, "report", dir+"/stopped", "--http", at)
	for _, want := range []string{"missing: node has stopped", "missing: the journal has nothing of the unit mapgossip"} {
		if r.code != 0 || !strings.Contains(r.stdout, want) {
			t.Errorf("%+v lacks %s", r, want)
		}
	}
	journal(t, "echo it does not start")
	if r := invoke(t, nil, "report", dir+"/log", "--http", nobody); r.code != 0 || !strings.Contains(r.stdout, "connection refused") {
		t.Errorf("%+v", r)
	}
}
