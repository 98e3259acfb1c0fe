package main

import (
	"encoding/json"
	"os"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
)

func TestBuildOf(t *testing.T) {
	module := func(version string, settings ...debug.BuildSetting) *debug.BuildInfo {
		return &debug.BuildInfo{GoVersion: "go1.26", Main: debug.Module{Version: version}, Settings: settings}
	}
	revision := debug.BuildSetting{Key: "vcs.revision", Value: "0123456789abcdef"}
	dirty := debug.BuildSetting{Key: "vcs.modified", Value: "true"}
	release := "v" + strings.TrimSpace(releaseNumber)
	for _, test := range []struct {
		info *debug.BuildInfo
		want string
	}{
		{module(""), release},
		{module("(devel)", revision), release},
		{module("v0.0.0-20260101000000-0123456789ab", revision), release},
		{module(release+"+dirty", revision, dirty), release + "+dirty"},
	} {
		if got := buildOf(test.info).short(); got != test.want {
			t.Errorf("%+v: %s, want %s", test.info.Main, got, test.want)
		}
	}
}

// TestReleaseNumber: the files that cannot read VERSION repeat its number.
func TestReleaseNumber(t *testing.T) {
	for _, place := range []struct{ file, prefix string }{
		{"CHANGELOG.md", "## "},
		{"deploy/kubernetes/chart/Chart.yaml", "version: "},
		{"deploy/kubernetes/chart/Chart.yaml", "appVersion: "},
	} {
		text, err := os.ReadFile("../../" + place.file)
		if err != nil {
			t.Fatal(err)
		}
		got := regexp.MustCompile(`(?m)^` + place.prefix + `\d+\.\d+\.\d+$`).Find(text)
		if want := place.prefix + strings.TrimSpace(releaseNumber); string(got) != want {
			t.Errorf("%s has %q, want %q", place.file, got, want)
		}
	}
}

func TestVersion(t *testing.T) {
	for _, word := range []string{"version", "--version"} {
		r := invoke(t, nil, word)
		if r.code != 0 || r.stderr != "" || !strings.HasPrefix(r.stdout, "mapgossip v"+strings.TrimSpace(releaseNumber)) || !strings.Contains(r.stdout, runtime.Version()) {
			t.Errorf("%s: %+v", word, r)
		}
	}
	r := invoke(t, nil, "version", "-o", "json")
	var b build
	if err := json.Unmarshal([]byte(r.stdout), &b); err != nil || b != readBuild() {
		t.Errorf("%+v: %+v, %v", r, b, err)
	}
}
