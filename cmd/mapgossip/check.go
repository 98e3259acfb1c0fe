package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/audit"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
)

const resolveTimeout = 5 * time.Second // for all seeds together

// check does what the agent does before it sends anything, undoes it, and prints what it
// found. The returned error holds every fault. A seed that does not resolve is no fault,
// because the agent retries it.
func check(ctx context.Context, o agentOptions, ofEnvironment []error, stdout io.Writer) error {
	c := o.config
	for _, dir := range []*string{&c.StateDir, &c.CapturePins} {
		if whole, err := filepath.Abs(*dir); err == nil && *dir != "" { // so "none" is seen to be a directory
			*dir = whole
		}
	}
	rows := table{}
	row := func(label, text string) { rows = append(rows, []string{label, text}) }
	warnings := 0
	warn := func(label, text string) { row(label, text); warnings++ }
	if o.file != "" {
		row("config", o.file)
	}
	for _, warning := range ofEnvironment {
		warn("warning", warning.Error())
	}

	if o.rights != "" {
		row("rights", o.rights+", as "+unit+" gives them")
	}

	const had = "the agent that runs has it"
	agents := runningAgents()
	has := func(e api.Endpoint) bool {
		return !e.Off() && slices.ContainsFunc(agents, func(r running) bool { return r.listensAt(e) })
	}
	bound := has(api.Endpoint{Network: "tcp", Address: c.Bind.String()})
	if bound { // try the rest with any free port
		c.Bind = netip.AddrPortFrom(c.Bind.Addr(), 0)
	}
	var faults []error
	waiting := 0 // maps that do not exist yet
	seen, err := checkNode(ctx, c)
	if err != nil {
		faults = append(faults, err)
	}
	here, elsewhere := option.InForce(c.Maps, c.Node)
	for _, m := range here {
		if inner := seen.inner[m.Target]; len(inner) > 0 {
			row("map", fmt.Sprintf("%s: %s as one (each a %s)", m.Target, api.Count(len(inner), "map"), shapeText(seen.maps[inner[0]])))
		} else if pins, read := seen.matched[m.Target]; read && option.IsPattern(m.MapConfig) {
			pins = slices.DeleteFunc(slices.Clone(pins), func(pin string) bool {
				_, opened := seen.maps[pin]
				return !opened || seen.isSkipped(pin)
			})
			row("maps", fmt.Sprintf("%s: at present %s, and all later ones", m.Target, api.Count(len(pins), "map")))
			if len(pins) == 0 && err == nil {
				warn("", "warning: "+finding.UnmatchedPattern(m.Target).String())
			}
			for _, pin := range pins {
				row("", fmt.Sprintf("%s (%s)", pin, shapeText(seen.maps[pin])))
			}
		} else if shape, ok := seen.maps[m.Target]; ok {
			row("map", fmt.Sprintf("%s: %s (%s)", m.Name, m.Target, shapeText(shape)))
		} else {
			text := "see the errors"
			if why := seen.missing[m.Target]; why != nil {
				text = why.Error()
			}
			if err == nil {
				text = "the agent would wait for it: " + text
				waiting++
			}
			row("map", m.Name+": "+text)
			if guess := similarPin(m.Target); guess != "" {
				row("", "did you mean "+guess+"?")
			}
		}
		if inner := seen.inner[m.Into]; len(inner) > 0 {
			row("", fmt.Sprintf("entries go into %s: %s (each a %s)", m.Into, api.Count(len(inner), "map"), shapeText(seen.maps[inner[0]])))
		} else if shape, ok := seen.maps[m.Into]; ok {
			row("", fmt.Sprintf("entries go into %s (%s)", m.Into, shapeText(shape)))
		} else if m.Into != "" && err == nil && seen.missing[m.Into] != nil {
			row("", fmt.Sprintf("the agent would wait for the map that entries go into: %v", seen.missing[m.Into]))
			waiting++
		}
		for _, allocator := range m.Allocators {
			if why := seen.missing[allocator.Target]; err == nil && why != nil {
				warn("", fmt.Sprintf("warning: new connections get ports in use until there is this queue or map: %v", why))
			}
		}
		if m.Profile != "" {
			row("", fmt.Sprintf("profile %s: 'mapgossip profiles %s' says what else it takes", m.Profile, m.Profile))
		}
		for field := range strings.Lines(m.Fields) {
			row("", "field "+strings.TrimSpace(field))
		}
		if m.Types != "" {
			row("", "types from "+m.Types)
		}
		for _, text := range optionsInForce(m.MapConfig) {
			row("", text)
		}
	}
	for _, m := range elsewhere {
		row("map", fmt.Sprintf("%s: for other members only: %s", m.Name, strings.Join(m.MemberPatterns, ", ")))
	}
	if err == nil { // New has checked the configuration
		for _, text := range c.Warnings() {
			warn("warning", text)
		}
	}
	for _, text := range slices.Concat(seen.unwritable, seen.probes.texts(), seen.limited, seen.unsaid) {
		warn("warning", text)
	}
	for i, text := range seen.skipped {
		row([]string{"left out", ""}[min(i, 1)], text)
	}
	for _, how := range seen.captures {
		row("capture", how)
	}
	if err == nil && len(seen.captures) == 0 {
		row("capture", "not tried: there is no map yet")
	}
	switch {
	case err == nil:
		row("member", fmt.Sprintf("%s of cluster %s, %s", c.Node, c.Cluster, encryption(c.Keyring)))
		if bound {
			row("bind", fmt.Sprintf("%s: %s", o.config.Bind, had))
			break
		}
		row("bind", fmt.Sprintf("%s: TCP and UDP are free", c.Bind))
		row("address", fmt.Sprintf("%s (%s)", seen.address, seen.from))
	case len(seen.captures) > 0:
		row("bind", fmt.Sprintf("%s: see the errors", o.config.Bind))
	default:
		row("bind", fmt.Sprintf("%s: not tried, because an earlier step failed", o.config.Bind))
	}
	if c.StateDir != "" {
		if slices.ContainsFunc(agents, func(r running) bool { return r.locks(c.StateDir) }) {
			row("state", c.StateDir+": "+had)
		} else if err := node.CheckStateDir(c.StateDir); err != nil {
			faults = append(faults, err)
		} else {
			row("state", c.StateDir+": can be used")
		}
	}
	if c.CapturePins != "" {
		row("pins", c.CapturePins+": not tried: capture would stay there")
	}
	for _, seed := range c.Join {
		row("join", seed+": "+resolve(ctx, seed))
	}
	for _, at := range []struct {
		flag string
		api.Endpoint
	}{{"http", o.http}, {"metrics", o.metrics}} {
		if at.Off() {
			row(at.flag, "off")
		} else if has(at.Endpoint) {
			row(at.flag, at.String()+": "+had)
		} else if awaitsDirectory(at.Endpoint, unitDirectory) {
			text := fmt.Sprintf("%s: not tried: systemd creates %s when %s starts", at.Endpoint, unitDirectory, unit)
			if o.rights != "" {
				row(at.flag, text)
			} else {
				warn(at.flag, text+"; warning: this host has no such unit, so create the directory yourself")
			}
		} else if listener, err := listen(at.flag, at.Endpoint); err != nil {
			faults = append(faults, err)
		} else {
			listener.Close()
			row(at.flag, at.String()+": free")
		}
	}
	for _, text := range o.accessWarnings() {
		warn("warning", text)
	}
	if len(faults) > 0 {
		row("result", "the agent would not start: see the errors")
	} else {
		row("result", checkResult{maps: len(here), waiting: waiting, unwritable: len(seen.unwritable), warnings: warnings, encrypted: len(c.Keyring) > 0}.String())
	}
	rows.write(stdout, "")
	return errors.Join(faults...)
}

// checkResult is the last line of --check for an agent that would start. People read only that line, so
// it names each reservation.
type checkResult struct {
	maps, waiting, unwritable, warnings int
	encrypted                           bool
}

func (r checkResult) String() string {
	text := "ready to run"
	if r.waiting+r.unwritable > 0 {
		text = "the agent would start"
	}
	if r.waiting > 0 {
		text += fmt.Sprintf(", and wait for %d of %d maps", r.waiting, r.maps)
	}
	if r.unwritable > 0 {
		text += ", but cannot write to " + api.Count(r.unwritable, "map")
	}
	if !r.encrypted {
		text += ", WITHOUT ENCRYPTION"
	}
	if r.warnings > 0 {
		text += ", with " + api.Count(r.warnings, "warning") + " above"
	}
	return text + "; nothing was sent, nothing was changed"
}

// similarPin returns the pin beside a target that is not there which was probably meant, or "".
func similarPin(target string) string {
	dir, name := filepath.Split(target)
	var names []string
	files, _ := os.ReadDir(dir)
	for _, f := range files {
		if !f.IsDir() {
			names = append(names, f.Name())
		}
	}
	if guess := closest(name, names); guess != "" && guess != name {
		return dir + guess
	}
	return ""
}

// optionsInForce says which options of a map are not as by default: those with one value in a line, and each of the
// others in one of its own. The agent has said the rest of the map already.
func optionsInForce(m node.MapConfig) (lines []string) {
	var single []string
	for _, o := range node.Options() {
		switch value := optionText(m, o.Name); {
		case value == "" || slices.Contains([]string{"into", "profile", "members"}, o.Name):
		case o.Several:
			for line := range strings.SplitSeq(value, "\n") {
				lines = append(lines, o.Name+" "+line)
			}
		default:
			single = append(single, o.Name+" "+value)
		}
	}
	if len(single) > 0 {
		lines = append([]string{strings.Join(single, ", ")}, lines...)
	}
	return lines
}

// optionText returns an option as people write it, several values one a line; "": it is as by default.
func optionText(m node.MapConfig, name string) string {
	value := m.Get(name)
	isDuration := func(o node.Option) bool { return o.Name == name && o.Value == "DURATION" }
	if d, err := time.ParseDuration(value); err == nil && slices.ContainsFunc(node.Options(), isDuration) {
		return phrase.Duration(d)
	}
	return value
}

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
func (l *warningList) WithAttrs([]slog.Attr) slog.Handler             { return l }
func (l *warningList) WithGroup(string) slog.Handler                  { return l }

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
		how := string(mode) + because(briefReason(reason))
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

// resolve says which addresses a seed has at present.
func resolve(ctx context.Context, seed string) string {
	host, port, err := gossip.SplitSeed(seed)
	if err != nil {
		return err.Error()
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	addrs, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		var dns *net.DNSError
		if errors.As(err, &dns) {
			err = fmt.Errorf("the name %s does not resolve (%s)", dns.Name, dns.Err)
		}
		return fmt.Sprintf("%v at present; the agent retries it", err)
	}
	var texts []string
	for _, a := range addrs {
		texts = append(texts, netip.AddrPortFrom(a.Unmap(), port).String())
	}
	return strings.Join(texts, ", ")
}

func shapeText(m mapwatch.Shape) string {
	cpus := ""
	if m.CPUs > 0 {
		cpus = fmt.Sprintf(" for each of %d CPUs", m.CPUs)
	}
	return fmt.Sprintf("%s, id %d, key %d bytes, value %d bytes%s, at most %d entries", m.Type, m.ID, m.KeyBytes, m.ValueBytes, cpus, m.MaxEntries)
}

func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ", because " + reason
}

func encryption(keyring [][]byte) string {
	switch len(keyring) {
	case 0:
		return "not encrypted (--keyring)"
	case 1:
		return "encrypted by 1 key"
	}
	return fmt.Sprintf("encrypted by the first of %d keys", len(keyring))
}
