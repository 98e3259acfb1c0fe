package agent

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

// keyringInterval is the time between two reads of the keyring file. New keys apply once two reads
// in a row agree, so that a half-written file does not count. Polling also follows the symbolic
// links that Kubernetes swaps.
const keyringInterval = 5 * time.Second

type keys [][]byte

func (k keys) equal(other keys) bool { return slices.EqualFunc(k, other, bytes.Equal) }

// keyringFile notices when somebody else changes the keyring file. Safe for concurrent use.
type keyringFile struct {
	log  *slog.Logger
	read func(path string) ([][]byte, error) // read refuses what a start would refuse.

	mu   sync.Mutex // mu is never held during a read or write of the file, whose disk may hang.
	path string
	// known has the keys that the agent last read from the file or wrote to it. The keys in force
	// differ from known if 'mapgossip keys' could not write the file.
	known   keys
	pending keys   // pending has the keys of the last read, which the next read must confirm.
	fault   string // fault is the error of the last read.
}

// note records that the agent has read the file at path, or has written it.
func (f *keyringFile) note(path string, content keys) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.path = path
	f.known = content
	f.pending = nil
}

func (f *keyringFile) name() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.path
}

func (f *keyringFile) knows(content keys) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return content.equal(f.known)
}

// write saves rotated keys, as node.Config.KeepKeyring. It does not overwrite an edit that the
// agent has yet to apply.
func (f *keyringFile) write(content [][]byte) error {
	path := f.name()
	present, err := config.ReadKeyring(path)
	wroteSame := keys(content).equal(present) // Agents on loopback share the file.
	if err == nil && !f.knows(present) && !wroteSame {
		return fmt.Errorf("somebody has just changed %s, and its keys will replace those in force within %s: then repeat the command", path, 2*keyringInterval)
	}
	err = config.WriteKeyring(path, content)
	if err == nil {
		f.note(path, content)
	}
	return err
}

// watch calls apply with each new, stable content of the file, until ctx ends. pause adjusts the
// polling interval, so that each read coincides with another wakeup of the process.
func (f *keyringFile) watch(ctx context.Context, board *finding.Board, pause func(time.Duration) time.Duration, apply func(keys) error) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause(keyringInterval)):
		}
		path := f.name()
		content, err := f.read(path)
		if !f.isNew(board, content, err) {
			board.Clear(status.CodeKeyringNotApplied, "")
			continue
		}
		if err := apply(content); err != nil {
			stale := status.Finding{Code: status.CodeKeyringNotApplied, Evidence: "the keyring file has changed, and its keys are not in force yet", Remedy: "the agent keeps trying, and its log has the cause"}
			board.Set(stale, "file", path, "error", err)
			continue
		}
		board.Clear(status.CodeKeyringNotApplied, "")
		f.note(path, content)
		f.log.Info("keyring reloaded", "file", path, "keys", len(content))
	}
}

// isNew records the result of a read, and reports whether two reads in a row have found the same
// new keys. It posts a finding if two reads in a row fail alike.
func (f *keyringFile) isNew(board *finding.Board, content keys, err error) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	previous := f.pending
	f.pending = content
	switch {
	case err == nil:
		f.fault = ""
		board.Clear(status.CodeKeyringUnusable, "")
	case err.Error() != f.fault:
		f.fault = err.Error()
	default:
		unusable := status.Finding{Code: status.CodeKeyringUnusable, Evidence: "the keyring file is unusable, so the agent keeps its keys but could not start again",
			Remedy: "restore " + f.path + " with mode 0600, for example from another member; the agent's log has the cause"}
		board.Set(unusable, "error", err)
	}
	return err == nil && content.equal(previous) && !content.equal(f.known)
}
