package main

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/stall"
	"github.com/mapgossip/mapgossip/node"
)

// reloadLimit is how long a reload may wait for the files, and then for the node. The service manager's
// watchdog is not fed meanwhile.
const reloadLimit = 20 * time.Second

// reloader puts in force what the files say when a SIGHUP comes. Only one goroutine may use
// it, except for keyring.
type reloader struct {
	call    *call // as at the start
	keyring atomic.Pointer[string]
	level   *slog.LevelVar
	log     *slog.Logger
	files   stall.Gate

	mu      sync.Mutex   // mu keeps a reload apart from a late dropPrivileges.
	options agentOptions // in force
	dropped []cap.Value  // capabilities that the agent had at its start

	put    func(context.Context, node.Config) error // node.Node.Reload
	events *events
	show   func(api.Config) // api.Server.SetConfig
}

// reload reads the configuration file and the keyring again, and puts maps, seeds, keys,
// operators, log level and the program for events in force. After any fault everything stays as it was.
func (r *reloader) reload(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.options.file == "" && r.options.keyring == "" {
		r.log.Warn("SIGHUP changes nothing: this agent has neither --config nor --keyring")
		return
	}
	next, restart, err := r.read(ctx)
	if err == nil {
		ctx, cancel := context.WithTimeout(ctx, reloadLimit)
		defer cancel()
		err = r.put(ctx, next.config)
	}
	if err != nil {
		for _, fault := range sentences(err) {
			r.log.Error("nothing is reloaded: what was in force stays in force", "error", fault)
		}
		return
	}
	r.options = next
	r.keyring.Store(&next.keyring)
	r.level.Set(next.level)
	r.events.use(next.onEvent)
	r.show(configOf(next))
	r.log.Info("configuration reloaded", "maps", len(next.config.Maps), "seeds", len(next.config.Join), "keys", len(next.config.Keyring), "log_level", next.level)
	if len(restart) > 0 {
		r.log.Warn("restart the agent: these settings have changed, and take effect only at its next start", "settings", strings.Join(restart, ", "))
	}
}

// read returns the options that a reload puts in force, and the changed settings that need a restart.
// It gives up on a stalled disk, before the service manager's watchdog would kill the agent.
func (r *reloader) read(ctx context.Context) (agentOptions, []string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, reloadLimit,
		fmt.Errorf("the configuration and the files that it names were not read within %v: check their disks, and reload again", reloadLimit))
	defer cancel()
	next, dropped := r.options, r.dropped
	var restart []string
	if err := r.files.Do(ctx, func() error {
		again := newCall(r.call.flags.Name(), r.call.env, r.call.stdout, r.call.stderr)
		if err := again.parse(r.call.args); err != nil {
			return err
		}
		read, err := again.options()
		if err != nil {
			return err
		}
		restart = next.fixed(read)
		next.config.Maps, next.config.Join, next.level = read.config.Maps, read.config.Join, read.level
		next.onEvent, next.config.Local = read.onEvent, read.config.Local
		next.operators = read.operators
		next.warnUnknownOperators(r.log)
		if (read.keyring == "") == (next.keyring == "") {
			next.keyring, next.config.Keyring = read.keyring, read.config.Keyring
		} else {
			restart = append(restart, "keyring")
		}
		if next.keyring != "" {
			warnOpenKeyring(r.log, next.keyring)
		}
		return next.permitted(dropped)
	}); err != nil {
		return agentOptions{}, nil, err
	}
	return next, restart, nil
}

// fixed returns the names of the settings that have changed and that need a restart. A default that is
// written out, or 60s for 1m, is no change.
func (o agentOptions) fixed(read agentOptions) (names []string) {
	before := o.settings()
	for i, s := range read.settings() {
		if s.reloaded || s.show == nil {
			continue
		}
		var was, is api.Config
		before[i].show(&was)
		if s.show(&is); !reflect.DeepEqual(was, is) {
			names = append(names, s.name)
		}
	}
	slices.Sort(names)
	return names
}

// permitted returns an error if o needs capabilities that the agent dropped at its start.
func (o agentOptions) permitted(dropped []cap.Value) error {
	o.config.StateDir = "" // A reload does not change the directory, whose disk may hang.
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
