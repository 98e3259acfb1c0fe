package stall

import (
	"bytes"
	"io"
	"log/slog"
)

// handler lets DroppedLines find the Writer behind a logger.
type handler struct {
	slog.Handler
	out *Writer
}

// NewLogger returns a logger that writes to to through a Writer, and the Flush of that Writer. After
// dropped lines, the log says how many are missing. format returns the handler that formats lines.
func NewLogger(to io.Writer, format func(io.Writer) slog.Handler) (log *slog.Logger, flush func()) {
	out := &Writer{to: to, notice: func(dropped uint64) []byte {
		var line bytes.Buffer
		slog.New(format(&line)).Error("log lines were dropped, because the log's reader stalled or failed: check journald or the log driver", "lines", dropped)
		return line.Bytes()
	}}
	return slog.New(handler{format(out), out}), out.Flush
}

// DroppedLines returns how many lines a logger from NewLogger has dropped, and 0 for any other logger.
func DroppedLines(log *slog.Logger) uint64 {
	h, ours := log.Handler().(handler)
	if !ours {
		return 0
	}
	h.out.mu.Lock()
	defer h.out.mu.Unlock()
	return h.out.dropped
}
