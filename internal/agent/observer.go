package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

// checkNode makes the agent's Node and closes it. It returns what the Node saw of the
// kernel, also when New failed.
func checkNode(ctx context.Context, c node.Config) (*observer, error) {
	seen := &observer{maps: make(map[string]mapwatch.Shape), missing: make(map[string]error), matched: make(map[string][]string), inner: make(map[string][]string)}
	host, err := mapwatch.OpenHost()
	if err != nil {
		return seen, err
	}
	defer host.Close()
	host.Trial, host.Log = true, slog.New(&seen.probes)
	c.Logger = nil                     // the output has what it would log
	c.StateDir, c.CapturePins = "", "" // New would change them
	seen.Kernel, seen.host = host, host
	c.Kernel = seen
	n, err := node.New(c)
	if err != nil {
		return seen, err
	}
	seen.watching.Wait() // New returns without it if it takes long
	if seen.refused != nil {
		return seen, errors.Join(seen.refused, n.Close())
	}
	seen.address, seen.from = n.Address()
	seen.skipped = n.Skipped()
	for _, target := range slices.Sorted(maps.Keys(seen.maps)) {
		if why := hostmap.CapacityOf(seen.maps[target], host).Reason; why != "" {
			seen.limited = append(seen.limited, finding.LimitedCapacity(target, why).String())
		}
	}
	seen.unwritable = seen.findUnwritable(c)
	opened, missing := maps.Clone(seen.maps), maps.Clone(seen.missing)
	seen.unsaid, _ = n.Unsaid(ctx)            // the lines say what cannot be read
	seen.maps, seen.missing = opened, missing // the audit opens other maps, too
	return seen, n.Close()
}

// observer records what the kernel shows to a Node. Only one goroutine at a time may use
// it.
type observer struct {
	mapwatch.Kernel
	host       *mapwatch.Host
	watching   sync.WaitGroup
	refused    error                     // why Watch failed
	maps       map[string]mapwatch.Shape // by target
	missing    map[string]error          // by target
	matched    map[string][]string       // by pattern
	skipped    []string                  // see node.Node.Skipped
	limited    []string                  // maps into which the agent can insert fewer elements than max_entries, and why
	unwritable []string                  // maps that would get entries of other members and take none, and why
	probes     warningList               // what the host logs about probes that failed
	unsaid     []string                  // see node.Node.Unsaid
	inner      map[string][]string       // the maps in outer maps, by target
	address    string                    // at which other members would dial this one
	from       string                    // where that comes from
	captures   []string                  // mode and reason, and which maps unless all
}

// findUnwritable returns a warning for each open map that entries of other members could not be written to.
func (o *observer) findUnwritable(c node.Config) (warnings []string) {
	here, _ := c.InForce()
	seen := make(map[string]bool) // a map of its own wins over a pattern
	slices.SortStableFunc(here, func(a, b node.MapConfig) int { return len(o.matched[a.Target]) - len(o.matched[b.Target]) })
	for _, m := range here {
		written := cmp.Or(m.Into, m.Target)
		for _, target := range slices.Concat([]string{written}, o.matched[written], o.inner[written]) {
			if _, opened := o.maps[target]; !opened || seen[target] || o.isSkipped(target) {
				continue
			}
			seen[target] = true
			if f, found := audit.Unwritable(o.host, m, target); found {
				warnings = append(warnings, f.String())
			}
		}
	}
	return warnings
}

// isSkipped reports whether a pattern matches the pin, and the agent leaves it out.
func (o *observer) isSkipped(pin string) bool {
	return slices.ContainsFunc(o.skipped, func(text string) bool { return strings.HasPrefix(text, pin+": ") })
}

// warningList is a slog.Handler that keeps warnings as lines of text. Safe for concurrent use.
type warningList struct {
	mu    sync.Mutex
	lines []string
}

func (*warningList) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (l *warningList) WithAttrs([]slog.Attr) slog.Handler { return l }

func (l *warningList) WithGroup(string) slog.Handler { return l }

func (l *warningList) Handle(_ context.Context, r slog.Record) error {
	line := r.Message
	for attribute := range r.Attrs {
		line += fmt.Sprintf(" (%s: %s)", attribute.Key, attribute.Value)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, line)
	return nil
}

func (l *warningList) texts() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.lines)
}

// Callees passes on what the audit needs to follow tail calls.
func (o *observer) Callees(array uint32) ([]uint32, error) { return o.host.Callees(array) }

func (o *observer) Open(target string) (mapwatch.Map, error) {
	m, err := o.Kernel.Open(target)
	if err == nil {
		o.maps[target] = m.Shape()
	} else {
		o.missing[target] = err
	}
	return m, err
}

func (o *observer) FreeList(target string) (mapwatch.FreeList, error) {
	l, err := o.Kernel.FreeList(target)
	if err != nil && !errors.Is(err, mapwatch.ErrType) { // else the agent opens it as a map of ports
		o.missing[target] = err
	}
	return l, err
}

func (o *observer) Match(pattern string) ([]string, error) {
	pins, err := o.Kernel.Match(pattern)
	o.matched[pattern] = pins
	return pins, err
}

func (o *observer) Inner(target string) ([]string, error) {
	maps, err := o.Kernel.Inner(target)
	if o.inner[target] = maps; err == nil && len(maps) == 0 {
		o.missing[target] = errors.New("the outer map is empty")
	} else if err != nil {
		o.missing[target] = err
	}
	return maps, err
}

func (o *observer) Watch(maps []mapwatch.Map, options mapwatch.Options) (mapwatch.Watch, error) {
	o.watching.Add(1)
	defer o.watching.Done()
	w, err := o.Kernel.Watch(maps, options)
	if err != nil {
		o.refused = fmt.Errorf("capture map changes: %w", err) // as node.New says it if it waits for that
		return w, err
	}
	targets := make(map[string][]string)
	for i, m := range maps {
		mode, reason := w.Capture(i)
		how := string(mode) + phrase.Because(finding.BriefCaptureReason(reason))
		if targets[how] == nil {
			o.captures = append(o.captures, how)
		}
		targets[how] = append(targets[how], m.Shape().Target)
	}
	if len(o.captures) > 1 {
		for i, how := range o.captures {
			o.captures[i] = strings.Join(targets[how], ", ") + ": " + how
		}
	}
	return w, nil
}
