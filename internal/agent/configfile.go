package agent

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/node/status"
)

// configReadWait is how long a status waits for the configuration file. Health checks query the
// status, and a stalled disk must not fail them.
const configReadWait = 100 * time.Millisecond

// configFile tracks whether the configuration file is in force. Safe for concurrent use.
type configFile struct {
	path string // path is "" without --config.

	mu      sync.Mutex     // mu is never held during a read of the file, whose disk may hang.
	loaded  config.FileSum // loaded identifies the text of the start, or of the last successful reload.
	restart []string       // restart names the settings in that text which need a restart.
	refused bool           // refused means that the last reload has failed.
	present config.FileSum // present identifies the text that the last complete read has found.
	missing bool           // missing means that the last complete read has found no file.
	// reading is nil unless a read is in progress. It is closed when that read ends, or after
	// configReadWait.
	reading <-chan struct{}
}

func newConfigFile(o config.Options) *configFile {
	return &configFile{path: o.File, loaded: o.FileSum, present: o.FileSum}
}

// noteReload records a successful reload.
func (f *configFile) noteReload(sum config.FileSum, restart []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.loaded = sum
	f.present = sum
	f.restart = restart
	f.refused = false
	f.missing = false
}

// noteRefusal records a failed reload.
func (f *configFile) noteRefusal() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.refused = true
}

// check posts how to put the file in force, unless it is in force. While the disk stalls, the
// finding rests on the last complete read. It quotes nothing from the file, because every user may
// read the status.
func (f *configFile) check(board *finding.Board) {
	if f.path == "" {
		return
	}
	<-f.startRead()
	f.mu.Lock()
	defer f.mu.Unlock()
	post := func(evidence, remedy string) {
		board.Set(status.Finding{Code: status.CodeConfigFile, Evidence: "the configuration file " + f.path + " " + evidence, Remedy: remedy})
	}
	switch {
	case f.missing:
		post("is gone", "restore it, or the agent cannot start again")
	case f.present != f.loaded && f.refused:
		post("has changed since the agent loaded it, and the last reload failed", "correct what the agent's log names, and reload again")
	case f.present != f.loaded:
		post("has changed since the agent loaded it", "run 'systemctl reload mapgossip', or send SIGHUP to the agent")
	case len(f.restart) > 0:
		post("has changes that a reload cannot apply ("+strings.Join(f.restart, ", ")+")", "restart the agent")
	default:
		board.Clear(status.CodeConfigFile, "")
	}
}

// startRead reads the file in the background, unless a read is in progress. It returns
// configFile.reading.
func (f *configFile) startRead() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.reading != nil {
		return f.reading
	}
	ctx, done := context.WithTimeout(context.Background(), configReadWait)
	f.reading = ctx.Done()
	go func(sum config.FileSum) {
		defer done()
		stat, err := os.Stat(f.path)
		// A pipe can be read only once. Like an unreadable file, it counts as unchanged.
		if err == nil && stat.Mode().IsRegular() {
			if read, err := config.ReadFileSum(f.path); err == nil {
				sum = read
			}
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.present, f.missing, f.reading = sum, errors.Is(err, fs.ErrNotExist), nil
	}(f.loaded)
	return f.reading
}
