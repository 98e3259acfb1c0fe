package stall

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/mapgossip/mapgossip/test/raceproc"
)

// line is a numbered line of the log, or the notice of some dropped lines.
type line struct{ Number, Lines int }

// reader calls before for each line, and keeps the line unless that call fails.
type reader struct {
	before func() error
	lines  []line
}

func (r *reader) Write(p []byte) (int, error) {
	var l line
	if err := errors.Join(r.before(), json.Unmarshal(p, &l)); err != nil {
		return 0, err
	}
	r.lines = append(r.lines, l)
	return len(p), nil
}

func asJSON(w io.Writer) slog.Handler { return slog.NewJSONHandler(w, nil) }

func TestStalledReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 300
		resume := make(chan struct{})
		r := &reader{before: func() error { <-resume; return nil }}
		log, flush := NewLogger(r, asJSON)
		begin := time.Now()
		for i := range lines {
			log.Info(strings.Repeat("x", queueBytes/100), "number", i)
		}
		if waited := time.Since(begin); waited != writeWait {
			t.Errorf("logging took %v, want %v", waited, writeWait)
		}
		flush()
		flush()
		if waited := time.Since(begin); waited != flushWait {
			t.Errorf("flushing took %v, want %v", waited, flushWait)
		}
		dropped := int(DroppedLines(log))
		close(resume)
		synctest.Wait()
		want := []line{{Number: 0}, {Lines: dropped}}
		for i := 1 + dropped; i < lines; i++ {
			want = append(want, line{Number: i})
		}
		if dropped != 200 || !slices.Equal(r.lines, want) {
			t.Errorf("dropped %d lines and wrote %v, want 200 and %v", dropped, r.lines, want)
		}
	})
}

func TestSlowReaderGetsLastLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &reader{before: func() error { time.Sleep(5 * writeWait); return nil }}
		log, flush := NewLogger(r, asJSON)
		for range 20 {
			log.Info("")
		}
		if flush(); len(r.lines) != 20 {
			t.Errorf("the reader has %d of 20 lines", len(r.lines))
		}
	})
}

// Once the log's reader recovers, it receives the number of lost lines, and then each new line
// without a flush.
func TestFailingReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fault := io.ErrClosedPipe
		r := &reader{before: func() error { return fault }}
		log, _ := NewLogger(r, asJSON)
		for i := range 5 {
			if i == 3 {
				fault = nil
			}
			log.Info("", "number", i)
		}
		if want := []line{{Lines: 3}, {Number: 3}, {Number: 4}}; !slices.Equal(r.lines, want) {
			t.Errorf("wrote %v, want %v", r.lines, want)
		}
	})
}

func TestGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Gate
		var calls atomic.Int32
		resume := make(chan struct{})
		do := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return g.Do(ctx, func() error { calls.Add(1); <-resume; return io.EOF })
		}
		for range 3 {
			if err := do(); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("during the stall: %v", err)
			}
		}
		close(resume)
		if err := do(); !errors.Is(err, io.EOF) || calls.Load() != 2 {
			t.Errorf("after the stall: %v after %d calls, want EOF after 2", err, calls.Load())
		}
	})
}
