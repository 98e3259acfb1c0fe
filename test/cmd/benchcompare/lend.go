package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
)

// lendBenchmark builds base with the benchmark of this tree, but without the rows that need Go
// interfaces which base lacks. Package upgrade goes with the benchmark, because it names the release
// that some rows compare with, and package garbage, because the benchmark's agents start it.
func lendBenchmark(ctx context.Context, base, this *tree) error {
	for _, folder := range []string{benchFolder, "test/upgrade", "internal/agent/garbage"} {
		to := filepath.Join(base.source, folder)
		if err := os.RemoveAll(to); err != nil {
			return err
		}
		if err := os.CopyFS(to, os.DirFS(filepath.Join(this.source, folder))); err != nil {
			return fmt.Errorf("copy the benchmark: %w", err)
		}
	}
	for {
		messages, buildErr := base.build(ctx)
		if buildErr == nil {
			return nil
		}
		removed, err := removeRows(filepath.Join(base.source, benchFolder), messages)
		if err != nil {
			return err
		}
		if len(removed) == 0 {
			return buildErr
		}
		fmt.Fprintf(os.Stderr, "%s is measured without %q\n", base.name, removed)
	}
}

var (
	// faultyPlace matches a compiler's message about a file of rows, or about a line of their list.
	faultyPlace = regexp.MustCompile(`(?m)^\S*/(rows_\w+\.go|table\.go):(\d+):`)
	listedRow   = regexp.MustCompile(`\{"\w+", \w+\},`)
)

// removeRows deletes the files of rows that the compiler's messages name. Once these are gone, the
// messages name lines in the list of rows, which removeRows deletes, too. It returns what it has deleted.
func removeRows(folder string, messages []byte) (removed []string, err error) {
	for _, place := range faultyPlace.FindAllSubmatch(messages, -1) {
		name := string(place[1])
		path := filepath.Join(folder, name)
		if name != "table.go" {
			if os.Remove(path) == nil { // Several messages can name one file.
				removed = append(removed, name)
			}
			continue
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		lines := bytes.Split(text, []byte("\n"))
		number, _ := strconv.Atoi(string(place[2])) // It is a number.
		if row := listedRow.Find(lines[number-1]); row != nil {
			removed = append(removed, string(row))
			lines[number-1] = nil
		}
		if err := os.WriteFile(path, bytes.Join(lines, []byte("\n")), 0o644); err != nil {
			return nil, err
		}
	}
	return removed, nil
}
