package agent

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/sched/stall"
	"github.com/mapgossip/mapgossip/node"
)

// reloadTimeout is how long a reload may wait for the files, and then for the node. The service manager's
// watchdog is not fed meanwhile.
const reloadTimeout = 20 * time.Second

// reloader applies the configuration file and the keyring again on SIGHUP.
type reloader struct {
	source  *config.Source // source has the original command line and environment.
	file    *configFile
	keyring keyringFile
	level   *slog.LevelVar
	log     *slog.Logger
	board   *finding.Board
	files   stall.Gate

	mu      sync.Mutex     // mu guards options and dropped, because dropPrivileges may run during a reload.
	options config.Options // options are the settings that currently apply.
	dropped []cap.Value    // dropped lists the capabilities that the agent has given up.

	apply   func(context.Context, node.Config) error // apply hands a new configuration to the node.
	events  *eventRunner
	publish func(api.Config) // publish hands a new configuration to the HTTP server.
}

// reload reads the configuration file and the keyring again, and applies the maps, seeds, keys, operators,
// log level and --on-event program. After any error, the previous configuration stays in effect.
func (r *reloader) reload(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.options.File == "" && r.options.KeyringFile == "" && !slices.ContainsFunc(r.options.Config.Maps, option.HasProfileFile) {
		r.log.Warn("SIGHUP changes nothing: this agent has neither --config nor --keyring")
		return
	}
	next, restart, err := r.read(ctx)
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
		defer cancel()
		err = withGrant(r.apply(ctx, next.Config), next)
	}
	if err != nil {
		r.file.noteRefusal()
		for _, fault := range config.Sentences(err) {
			r.log.Error("nothing is reloaded: what was in force stays in force", "error", fault)
		}
		return
	}
	r.options = next
	r.file.noteReload(next.FileSum, restart)
	r.keyring.note(next.KeyringFile, next.Config.Keyring)
	r.level.Set(next.LogLevel)
	r.events.setProgram(next.OnEvent)
	r.publish(config.Describe(next))
	r.log.Info("configuration reloaded", "maps", len(next.Config.Maps), "seeds", len(next.Config.Join), "keys", len(next.Config.Keyring), "log_level", next.LogLevel)
	r.file.check(r.board)
}

// setKeys puts other keys in force, and leaves the rest of the configuration as it is.
func (r *reloader) setKeys(ctx context.Context, content keys) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	next := r.options
	next.Config.Keyring = content
	if err := r.apply(ctx, next.Config); err != nil {
		return err
	}
	r.options = next
	r.publish(config.Describe(next))
	return nil
}

// read returns the options that a reload puts in force, and the changed settings that need a restart.
// It gives up on a stalled disk, before the service manager's watchdog would kill the agent.
func (r *reloader) read(ctx context.Context) (config.Options, []string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, reloadTimeout,
		fmt.Errorf("the configuration and the files that it names were not read within %v: check their disks, and reload again", reloadTimeout))
	defer cancel()
	next, dropped := r.options, r.dropped
	var restart []string
	if err := r.files.Do(ctx, func() error {
		read, err := r.source.Reload()
		if err != nil {
			return err
		}
		if next.LoopbackKey && read.LoopbackKey && len(read.Config.Keyring) == 0 {
			return fmt.Errorf("the private keyring %s is gone: restart the agents on loopback, which then make a new one", read.KeyringFile)
		}
		restart = next.NeedRestart(read)
		next.Config.Maps, next.Config.Join, next.LogLevel = read.Config.Maps, read.Config.Join, read.LogLevel
		next.OnEvent, next.Config.Local = read.OnEvent, read.Config.Local
		next.Operators, next.HTTPHosts, next.FileSum = read.Operators, read.HTTPHosts, read.FileSum
		checkOperators(r.board, next)
		sameKind := (read.KeyringFile == "") == (next.KeyringFile == "") && read.LoopbackKey == next.LoopbackKey
		if sameKind {
			next.KeyringFile, next.Config.Keyring = read.KeyringFile, read.Config.Keyring
		} else {
			restart = append(restart, "keyring")
		}
		return checkCapabilities(next, dropped)
	}); err != nil {
		return config.Options{}, nil, err
	}
	return next, restart, nil
}

// checkCapabilities returns an error if o needs a capability that the agent has dropped.
func checkCapabilities(o config.Options, dropped []cap.Value) error {
	o.Config.StateDir = "" // A reload does not change the directory, whose disk may hang.
	d, err := requirementsOf(o)
	if err != nil {
		return err
	}
	needed := d.kept(func(v cap.Value) bool { return slices.Contains(dropped, v) || hasCapability(v) })
	if missing := slices.DeleteFunc(needed, hasCapability); len(missing) > 0 {
		return droppedError(missing)
	}
	return nil
}

// droppedError returns the error for a reload that needs capabilities which the agent has dropped.
func droppedError(missing []cap.Value) error {
	var names []string
	for _, v := range missing {
		names = append(names, strings.ToUpper(v.String()))
	}
	return fmt.Errorf("this configuration needs %s, which the agent dropped at its start: restart it", strings.Join(names, " and "))
}
