package main

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

func TestVersionWithoutTags(t *testing.T) {
	const untagged = "v0.0.0-20260101000000-0123456789ab"
	if got, err := version("../..", untagged); err != nil || !regexp.MustCompile(`^\d+\.\d+\.\d+$`).MatchString(got) {
		t.Errorf("this source has the version %q: %v", got, err)
	}
	if got, err := version(t.TempDir(), untagged); err != nil || "v"+got != untagged {
		t.Errorf("an earlier release has the version %q: %v", got, err)
	}
}

// TestPackageGuides: the package has what operators load into other programs, and each link of an
// installed page leads to an installed file.
func TestPackageGuides(t *testing.T) {
	target, installed := t.TempDir(), t.TempDir()
	program := program{arch: "amd64", path: filepath.Join(target, "program"), version: "1.2.3", time: time.Unix(1e9, 0), notices: "licences\n"}
	if err := os.WriteFile(program.path, []byte("#!/bin/sh\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := writePackages("../..", target, program); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("dpkg-deb", "-x", filepath.Join(target, "mapgossip_1.2.3_amd64.deb"), installed).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, name := range []string{"keepalived/keepalived.conf", "keepalived/mapgossip.sh", "prometheus/alerts.yml", "grafana/mapgossip.json"} {
		if stat, err := os.Stat(filepath.Join(installed, "usr/share/mapgossip", name)); err != nil || (stat.Mode()&0o111 != 0) != strings.HasSuffix(name, ".sh") {
			t.Errorf("%s: %v, %v", name, stat, err)
		}
	}
	config, err := os.ReadFile(filepath.Join(installed, "usr/share/mapgossip/keepalived/keepalived.conf"))
	scripts := regexp.MustCompile(`(?m)^ *(?:script|notify) "(\S+)`).FindAllSubmatch(config, -1)
	if err != nil || len(scripts) != 2 {
		t.Errorf("keepalived.conf runs %q: %v", scripts, err)
	}
	for _, found := range scripts { // SELinux labels a file by its place, and a link has the label of its target
		script := string(found[1])
		if stat, err := os.Lstat(filepath.Join(installed, script)); err != nil || stat.Mode() != 0o755 || filepath.Dir(script) != "/usr/libexec/keepalived" {
			t.Errorf("keepalived.conf runs %s, want a program of the package in /usr/libexec/keepalived: %v", script, err)
		}
	}
	doc, pages := filepath.Join(installed, "usr/share/doc/mapgossip"), 0
	if err := filepath.WalkDir(doc, func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".md" {
			return err
		}
		pages++
		text, err := os.ReadFile(path)
		for _, found := range link.FindAllSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(filepath.Dir(path), string(found[1]))); err != nil {
				t.Errorf("%s: %v", path, err)
			}
		}
		return err
	}); err != nil || pages < 10 {
		t.Errorf("%d pages, %v", pages, err)
	}
}
