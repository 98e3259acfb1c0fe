package main

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"runtime"
	"runtime/debug"
	"strings"
)

func versionCommand() command {
	return command{name: "version", run: runVersion, flags: outputFlag}
}

// build identifies this program. The JSON names are a contract.
type build struct {
	Version  string `json:"version"`  // of the release, such as v1.2.3
	Revision string `json:"revision"` // of the source; empty if unknown
	Modified bool   `json:"modified"` // the source had uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

// releaseNumber is the number of the release that this source is, or will become. It comes from a file, because
// a build may have no tags, and because the packages take their version from the same file.
//
//go:embed VERSION
var releaseNumber string

func readBuild() build {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		info = &debug.BuildInfo{GoVersion: runtime.Version()}
	}
	return buildOf(info)
}

func buildOf(info *debug.BuildInfo) build {
	b := build{Version: "v" + strings.TrimSpace(releaseNumber), Go: info.GoVersion, Platform: runtime.GOOS + "/" + runtime.GOARCH}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

// short returns the version that other members see: v1.2.3, or v1.2.3+dirty.
func (b build) short() string {
	if b.Modified {
		return b.Version + "+dirty"
	}
	return b.Version
}

func versionJSON(context.Context) ([]byte, error) {
	text, err := json.MarshalIndent(readBuild(), "", "  ")
	if err != nil {
		return nil, fmt.Errorf("encode version: %w", err)
	}
	return append(text, '\n'), nil
}

// runVersion prints the version of this program. The version of a running agent is in its
// status, those of other members are in members.
func runVersion(ctx context.Context, c *call) error {
	b := readBuild()
	if c.format == "json" {
		text, err := versionJSON(ctx)
		if err == nil {
			_, err = c.stdout.Write(text)
		}
		return err
	}
	revision := ""
	if b.Revision != "" {
		revision = " revision " + b.Revision
	}
	_, err := fmt.Fprintf(c.stdout, "mapgossip %s%s %s %s\n", b.short(), revision, b.Go, b.Platform)
	return err
}
