//go:build linux

package ways

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

const (
	// pairPatience limits each wait. It is long enough for an emulated machine
	// on a busy one.
	pairPatience = 15 * time.Minute
	pause        = 5 * time.Millisecond   // between checks
	longPause    = 250 * time.Millisecond // between checks of the whole status, which is slow
	// A check runs on the members' event loops. With a rest of restFactor times as long, most of their time is their own.
	restFactor = 4
)

// pair is two members. One has its maps in this kernel, the other in memory.
type pair struct {
	folder   string        // for pins
	interval time.Duration // between scans on our side
	log      *slog.Logger
	cells    []*trial
	maps     []*trial // cells that own a map
	control  *trial   // its map never changes, so it is scanned only when all maps are

	memory       *fake.Kernel
	ours, theirs *member
}

func newPair(folder string, interval time.Duration, log *slog.Logger) *pair {
	return &pair{folder: folder, interval: interval, log: log, memory: fake.NewKernel(nil)}
}

// add gives a cell its own map on both sides, or a part of another cell's map.
// It writes baseKeys elements to ours.
func (p *pair) add(t Type, w Way) (*trial, error) {
	c := &trial{Type: t, Way: w, pair: p}
	for _, other := range p.cells {
		if !w.alone && !other.Way.alone && other.Type.Name == t.Name {
			c.name, c.pin, c.m, c.theirs, c.owner = other.name, other.pin, other.m, other.theirs, other.owner
			c.block = max(c.block, other.block+blockKeys)
		}
	}
	if c.owner == nil {
		if err := c.own(fmt.Sprintf("way%d", len(p.maps))); err != nil {
			return nil, err
		}
		p.maps = append(p.maps, c)
	}
	p.cells = append(p.cells, c)
	return c, c.fill()
}

// start starts both members. target returns the target of the map on our side;
// nil: its pin.
func (p *pair) start(ctx context.Context, target func(*trial) string) error {
	config := node.DefaultConfig()
	config.Bind = netip.MustParseAddrPort("127.0.0.1:0")
	config.SyncInterval = time.Second
	config.Keyring = [][]byte{make([]byte, 32)}
	theirs := config
	config.StateFS = fakefs.New().Mount()
	config.ScanInterval, theirs.ScanInterval = p.interval, rarely
	for _, c := range p.maps {
		where := c.pin
		if target != nil {
			where = target(c)
		}
		mapConfig, err := c.Way.mapConfig(c.Type, c.name, where)
		if err != nil {
			return err
		}
		config.Maps = append(config.Maps, mapConfig)
		theirs.Maps = append(theirs.Maps, node.MapConfig{Name: c.name, Target: c.pin, MapOptions: node.MapOptions{PerCPU: mapConfig.PerCPU}})
	}
	config.Node, config.Logger = "ours", p.log.With("node", "ours")
	var err error
	if p.ours, err = startMember(config); err != nil {
		return fmt.Errorf("start a member on this kernel: %w", err)
	}
	theirs.Node, theirs.Logger = "theirs", p.log.With("node", "theirs")
	theirs.Kernel, theirs.Join = p.memory, []string{p.ours.address()}
	if p.theirs, err = startMember(theirs); err != nil {
		return fmt.Errorf("start a member in memory: %w", err)
	}
	return nil
}

// until polls until done returns true. The error has the last text that done
// returned.
func (p *pair) until(ctx context.Context, what string, done func() (bool, string)) error {
	for begin := time.Now(); ; {
		asked := time.Now()
		ok, state := done()
		if ok {
			return nil
		}
		if time.Since(begin) > pairPatience {
			return fmt.Errorf("after %v not %s: %s", pairPatience, what, state)
		}
		for _, m := range []*member{p.ours, p.theirs} {
			select {
			case err := <-m.ran:
				m.ran <- err
				return fmt.Errorf("a member ended: %w", err)
			default:
			}
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(max(longPause, restFactor*time.Since(asked))):
		}
	}
}

// untilEqual waits until both members are ready and in sync.
func (p *pair) untilEqual(ctx context.Context) error {
	return p.until(ctx, "equal", func() (bool, string) {
		var states []string
		for _, m := range []*member{p.ours, p.theirs} {
			s, err := m.node.Status(ctx)
			if err != nil {
				return false, err.Error()
			}
			if !s.InSync || len(s.Members) != 2 {
				states = append(states, fmt.Sprintf("%s has %d members, in sync %t, not ready: %q", s.Node, len(s.Members), s.InSync, s.NotReady))
			}
		}
		for _, c := range p.cells {
			if !c.isFilled() {
				states = append(states, fmt.Sprintf("%s (%s, %s): %d of %d elements", c.name, c.Type.Name, c.Way.Name, c.theirs.Len(), len(c.all)))
			}
		}
		return len(states) == 0, strings.Join(states, "; ")
	})
}

// state returns the status of a cell's map on our side.
func (p *pair) state(c *trial) (node.MapStatus, error) {
	all, err := p.ours.node.Maps(context.Background())
	if err != nil {
		return node.MapStatus{}, err
	}
	return all[slices.Index(p.maps, c.owner)], nil // in the order of the configuration
}

// untilWaiting waits until the status of our map reports a waiting entry with
// this reason.
func (p *pair) untilWaiting(c *trial, why string) error {
	return p.until(context.Background(), "told that an entry waits", func() (bool, string) {
		s, err := p.state(c)
		return err == nil && s.PendingApply > 0 && strings.Contains(s.Error, why), fmt.Sprintf("%d wait, error %q, %v", s.PendingApply, s.Error, err)
	})
}

// close stops both members and removes the maps.
func (p *pair) close() error {
	var errs []error
	for _, m := range []*member{p.theirs, p.ours} {
		if m != nil {
			m.stop()
			errs = append(errs, <-m.ran)
		}
	}
	errs = append(errs, p.memory.Close())
	for _, c := range p.maps {
		errs = append(errs, c.close())
	}
	return errors.Join(errs...)
}

// member is a running Node.
type member struct {
	node *node.Node
	stop context.CancelFunc
	ran  chan error
}

func startMember(config node.Config) (*member, error) {
	n, err := node.New(config)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	m := &member{node: n, stop: stop, ran: make(chan error, 1)}
	go func() { m.ran <- n.Run(ctx) }()
	return m, nil
}

func (m *member) address() string {
	for _, member := range m.node.Members() {
		if member.Self {
			return member.Addr
		}
	}
	return ""
}
