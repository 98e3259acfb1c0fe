//go:build linux

package main

import (
	"context"
	"errors"
	"io/fs"
	"testing"

	"github.com/mapgossip/mapgossip/test/ways"
)

func TestInterruptedRunWritesNoReport(t *testing.T) {
	t.Chdir(t.TempDir())
	report := ways.Report{Series: "6.12", Cells: []ways.Cell{{Type: "hash"}}}

	interrupted, interrupt := context.WithCancel(t.Context())
	interrupt()
	if err := record(interrupted, report, false); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted run returns %v, want %v", err, context.Canceled)
	}
	if _, err := ways.ReadReport(root, report.Series); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("an interrupted run left a report: reading it returns %v", err)
	}

	if err := record(t.Context(), report, false); err != nil {
		t.Fatal(err)
	}
	if _, err := ways.ReadReport(root, report.Series); err != nil {
		t.Errorf("a whole run left no report: %v", err)
	}
}
