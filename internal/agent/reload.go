package agent

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/config"
	"github.com/mapgossip/mapgossip/internal/stall"
	"github.com/mapgossip/mapgossip/node"
)

// reloadLimit is how long a reload may wait for the files, and then for the node. The service manager's
// watchdog is not fed meanwhile.
const reloadLimit = 20 * time.Second

// reloader puts in force what the files say when a SIGHUP comes. Only one goroutine may use
// it, except for keyring.
type reloader struct {
	source  *config.Source // as at the start
	keyring atomic.Pointer[string]
	level   *slog.LevelVar
	log     *slog.Logger
	files   stall.Gate

	mu      sync.Mutex     // mu keeps a reload apart from a late dropPrivileges.
	options config.Options // in force
	dropped []cap.Value    // capabilities that the agent had at its start

	put    func(context.Context, node.Config) error // node.Node.Reload
	events *events
	show   func(api.Config) // api.Server.SetConfig
}

// reload reads the configuration file and the keyring again, and puts maps, seeds, keys,
// operators, log level and the program for events in force. After any fault everything stays as it was.
func (r *reloader) reload(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.options.File == "" && r.options.KeyringFile == "" {
		r.log.Warn("SIGHUP changes nothing: this agent has neither --config nor --keyring")
		return
	}
	next, restart, err := r.read(ctx)
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, reloadLimit)
		defer cancel()
		err = r.put(ctx, next.Config)
	}
	if err != nil {
		for _, fault := range config.Sentences(err) {
			r.log.Error("nothing is reloaded: what was in force stays in force", "error", fault)
		}
		return
	}
	r.options = next
	r.keyring.Store(&next.KeyringFile)
	r.level.Set(next.LogLevel)
	r.events.use(next.OnEvent)
	r.show(config.Describe(next))
	r.log.Info("configuration reloaded", "maps", len(next.Config.Maps), "seeds", len(next.Config.Join), "keys", len(next.Config.Keyring), "log_level", next.LogLevel)
	if len(restart) > 0 {
		r.log.Warn("restart the agent: these settings have changed, and take effect only at its next start", "settings", strings.Join(restart, ", "))
	}
}

// read returns the options that a reload puts in force, and the changed settings that need a restart.
// It gives up on a stalled disk, before the service manager's watchdog would kill the agent.
func (r *reloader) read(ctx context.Context) (config.Options, []string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, reloadLimit,
		fmt.Errorf("the configuration and the files that it names were not read within %v: check their disks, and reload again", reloadLimit))
	defer cancel()
	next, dropped := r.options, r.dropped
	var restart []string
	if err := r.files.Do(ctx, func() error {
		read, err := r.source.Reload()
		if err != nil {
			return err
		}
		restart = next.NeedRestart(read)
		next.Config.Maps, next.Config.Join, next.LogLevel = read.Config.Maps, read.Config.Join, read.LogLevel
		next.OnEvent, next.Config.Local = read.OnEvent, read.Config.Local
		next.Operators = read.Operators
		warnUnknownOperators(r.log, next)
		if (read.KeyringFile == "") == (next.KeyringFile == "") {
			next.KeyringFile, next.Config.Keyring = read.KeyringFile, read.Config.Keyring
		} else {
			restart = append(restart, "keyring")
		}
		if next.KeyringFile != "" {
			warnOpenKeyring(r.log, next.KeyringFile)
		}
		return permitted(next, dropped)
	}); err != nil {
		return config.Options{}, nil, err
	}
	return next, restart, nil
}

// permitted returns an error if o needs capabilities that the agent dropped at its start.
func permitted(o config.Options, dropped []cap.Value) error {
	o.Config.StateDir = "" // A reload does not change the directory, whose disk may hang.
	d, err := demandsOf(o)
	if err != nil {
		return err
	}
	var names []string
	for _, v := range d.kept(func(v cap.Value) bool { return slices.Contains(dropped, v) || holds(v) }) {
		if !holds(v) {
			names = append(names, strings.ToUpper(v.String()))
		}
	}
	if len(names) > 0 {
		return fmt.Errorf("this configuration needs %s, which the agent dropped at its start: restart it", strings.Join(names, " and "))
	}
	return nil
}
