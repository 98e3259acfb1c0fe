package node

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// readyInterval is how often WaitReady polls.
const readyInterval = 50 * time.Millisecond

// TargetOf returns a MapConfig.Target for a map that this process has open, such as an *ebpf.Map.
// The map needs no pin, and the process needs no CAP_SYS_ADMIN.
//
// The Node duplicates the descriptor and never closes m. Keep m open until Run has returned, or until
// Reload has removed the target. The target names one kernel map, so do not save it for the next start.
//
// Errors wrap mapwatch.ErrNotMap or mapwatch.ErrPermission.
func TargetOf(m interface{ FD() int }) (string, error) {
	target, err := mapwatch.TargetOf(m.FD())
	return target.String(), err
}

// WaitReady blocks until Ready reports true, which needs Run on another goroutine. It returns
// ErrStopped or ErrStuck if the Node ends first. If ctx ends first, the error wraps the cause and
// says why the Node was not ready.
func (n *Node) WaitReady(ctx context.Context) error {
	why := []string{"it has not answered; is Run running?"}
	asking, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // Ready would wait indefinitely for a stuck event loop.
		select {
		case <-n.loop.Done():
			cancel(ErrStopped)
		case <-n.stuck:
			cancel(ErrStuck)
		case <-asking.Done():
		}
	}()
	for {
		ready, reasons := n.Ready(asking)
		if ready {
			return nil
		}
		if asking.Err() == nil {
			why = reasons
		}
		select {
		case <-time.After(readyInterval):
		case <-asking.Done():
			if ctx.Err() == nil {
				return context.Cause(asking)
			}
			return fmt.Errorf("%w: the member is not ready: %s", context.Cause(ctx), strings.Join(why, "; "))
		}
	}
}

// Config returns a copy of the configuration that New got, with the changes of each successful
// Reload. Its Keyring follows SetKeyring and, if KeepKeyring is set, key rotations, so that a
// Reload of the result does not restore removed keys. Config does not block.
func (n *Node) Config() Config { return *n.given.Load().clone() }

// recordReload makes Config return the settings that Reload has taken from c.
func (n *Node) recordReload(c Config) {
	n.recordConfig(func(next *Config) {
		next.Maps = c.Maps
		next.Local = c.Local
		next.Join = c.Join
		next.Keyring = c.Keyring
	})
}

// recordKeyring makes Config return these keys.
func (n *Node) recordKeyring(keys [][]byte) {
	n.recordConfig(func(next *Config) { next.Keyring = keys })
}

// recordConfig changes what Config returns. It is safe for concurrent use, and may call change
// repeatedly.
func (n *Node) recordConfig(change func(*Config)) {
	for {
		current := n.given.Load()
		next := *current
		change(&next)
		if n.given.CompareAndSwap(current, next.clone()) {
			return
		}
	}
}

// keyringKeeper wraps Config.KeepKeyring so that it also records rotated keys. It returns nil without
// KeepKeyring, because the member would otherwise report its keys as saved.
func (n *Node) keyringKeeper() func([][]byte) error {
	keep := n.config.KeepKeyring
	if keep == nil {
		return nil
	}
	return func(keys [][]byte) error {
		n.recordKeyring(keys)
		return keep(keys)
	}
}

// clone returns a copy that shares no slice with c.
func (c Config) clone() *Config {
	c.Maps = slices.Clone(c.Maps)
	c.Local = slices.Clone(c.Local)
	c.Join = slices.Clone(c.Join)
	c.Keyring = slices.Clone(c.Keyring)
	for i, key := range c.Keyring {
		c.Keyring[i] = bytes.Clone(key)
	}
	return &c
}
