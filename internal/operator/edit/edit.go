package edit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/node/status"
)

// ErrInput means that a key, a value or a file is malformed or does not fit the map. No content has
// changed.
var ErrInput = errors.New("nothing was written")

// chunkKeys is how many keys one iteration of the event loop handles, which takes less than a
// millisecond.
const chunkKeys = 512

// Options say how a load reads its file and applies it, for example whether it also deletes the
// entries that the file lacks (Replace). node.LoadOptions documents each field.
type Options struct {
	Value                  string
	Replace, Force, DryRun bool
	Progress               func(Report)
	Except, Column         string
	Counters, Typed        bool
	Delete                 bool
	Allow                  string
}

// Report is the result of a write.
type Report = status.WriteReport

func count(r *Report, effect reconcile.Effect) {
	switch effect {
	case reconcile.EffectAdded:
		r.Added++
	case reconcile.EffectRenewed:
		r.Renewed++
	case reconcile.EffectChanged:
		r.Changed++
	case reconcile.EffectDeleted:
		r.Deleted++
	}
}

// Map gives one put, delete or load access to a replicated map.
type Map struct {
	Name         string
	Format       Format
	Options      option.MapOptions
	DeletesCount bool // DeletesCount is false if the active host would ignore this standby's deletes.
	// Renews is true if entries expire unless they are renewed, and have no owners. A load that
	// refuses its file then still renews the listed entries that exist, so that one bad line does
	// not let a whole list expire.
	Renews   bool
	Unfilled string // Unfilled says why this member may still lack entries of other members, or is empty.
	// CountsUnfilled is Unfilled for what other members have counted.
	CountsUnfilled string

	// Call runs f in one iteration of the event loop. It fails if the kernel map was replaced since
	// the operation began.
	Call func(ctx context.Context, f func(Iteration)) error

	// LoadedFormerLayout is set by Load if the file is an agent's saved dump, or any dump of another layout.
	LoadedFormerLayout bool
}

// Iteration gives access to a map during one iteration of the event loop.
type Iteration struct {
	State     *reconcile.Map
	Kernel    hostmap.Map
	Counts    *counter.Counts // Counts is nil unless the map has count fields.
	Wall, Now int64           // Wall and Now are the current time, on the wall clock and on the boot clock.
	CarryOut  func()          // CarryOut saves, sends and applies the writes so far.
}

// Put writes one entry. Of the options, it takes only Counters.
func (m *Map) Put(ctx context.Context, key, value string, o Options) (Report, error) {
	l, err := m.listFor(o)
	if err != nil {
		return Report{}, err
	}
	l.isPut = true
	l.source = sourceOf(ctx)
	value = cmp.Or(value, m.Format.DefaultValue)
	if value == "" {
		return Report{}, m.badInput(m.Format.missingValue("the value is empty: give the one that your program expects"))
	}
	parsed, err := l.value(value)
	if err == nil {
		err = l.addText(key, parsed, 0)
	}
	if err != nil {
		return Report{}, m.badInput(err)
	}
	l.checkMembers(value, parsed)
	if l.source != nil {
		l.noteExpires(0)
		l.notePorts(0)
	}
	return m.write(ctx, l, Options{})
}

// listFor returns an empty list for a write with these options.
func (m *Map) listFor(o Options) (*list, error) {
	l := newList(&m.Format)
	l.options = m.Options
	l.setsCounters = o.Counters
	l.deletes = o.Delete
	if err := l.allow(o.Allow); err != nil {
		return nil, m.badInput(err)
	}
	if o.Counters {
		return l, m.checkCounters()
	}
	return l, nil
}

// Delete deletes one key. An unknown key gets a tombstone, too, because its entry may still be on
// its way.
func (m *Map) Delete(ctx context.Context, key string) (Report, error) {
	l := newList(&m.Format)
	l.source = sourceOf(ctx)
	if err := l.addText(key, nil, 0); err != nil {
		return Report{}, m.badInput(err)
	}
	if l.source != nil {
		l.notePorts(0)
	}
	return m.write(ctx, l, Options{})
}

// Load writes the entries of a list of keys, of a dump or of typed JSON. If it is interrupted, the
// Report has the counts so far.
func (m *Map) Load(ctx context.Context, file io.Reader, o Options) (Report, error) {
	writesValues := o.Replace || o.Force || o.Counters || o.Value != ""
	if o.Delete && writesValues {
		return Report{}, m.badInput(errors.New("a batch of deletes takes none of replace, force, counters and value: leave them out"))
	}
	if o.Replace && m.Unfilled != "" {
		return Report{}, fmt.Errorf("map %s: this member cannot tell yet which entries --replace must delete (%s): run 'mapgossip status --wait 5m' first", m.Name, m.Unfilled)
	}
	l, err := m.listFor(o)
	if err != nil {
		return Report{}, err
	}
	renewer := writer{Map: m, list: l, onlyRenews: true, report: Report{Map: m.Name}}
	var renew func() error
	if m.Renews && !o.DryRun && !o.Delete && m.checkOptions(true, false) == nil {
		renew = func() error { return renewer.renewBatch(ctx) }
	}
	fault := l.read(ctx, file, o, renew)
	if fault == nil && o.Replace {
		fault = m.checkReplace(ctx, l, o.Force)
	}
	if ctx.Err() != nil {
		return Report{}, context.Cause(ctx)
	}
	if fault == nil {
		m.LoadedFormerLayout = l.ofFormerLayout
		report, err := m.write(ctx, l, o)
		var refused *refusal
		if !errors.As(err, &refused) {
			return report, err
		}
		fault = refused.cause
	}
	if renew != nil && !l.isDump {
		if err := renewer.renewRest(ctx); err != nil {
			return Report{}, fmt.Errorf("map %s: %w; renewing the listed entries has failed, too: %w", m.Name, fault, err)
		}
	}
	return renewer.report, &refusal{m.Name, fault, renewer.report.Renewed}
}

// mostOf is the number of entries that a map must have before it is doubtful to delete most of them.
const mostOf = 10

const doubtReplace keytext.Doubt = "check whether the file is complete, or add --force"

// checkReplace refuses a list that would empty the map, and doubts a list that would delete most
// entries.
func (m *Map) checkReplace(ctx context.Context, l *list, force bool) error {
	if force {
		return nil
	}
	isLoneNumber := !l.isDump && l.len() == 1 && l.mayBeStrayNumber()
	if l.len() == 0 || isLoneNumber {
		return errors.New("the file has no usable key, so --replace would delete every entry: check the file, or add --force")
	}
	entries := 0
	if err := m.Call(ctx, func(it Iteration) { entries, _ = it.State.Store.Len() }); err != nil || entries < mostOf {
		return err
	}
	preview := writer{Map: m, list: l, report: Report{DryRun: true}}
	err := preview.deleteUnlisted(ctx)
	if deleted := preview.report.Deleted; 2*deleted > entries {
		l.doubts.add(doubtReplace, 0, func() string { return fmt.Sprintf("--replace deletes %d of %d entries", deleted, entries) })
	}
	return err
}

// refusal is the error for input that was rejected. It wraps ErrInput.
type refusal struct {
	mapName string
	cause   error
	renewed int
}

func (r *refusal) Error() string {
	if r.renewed == 0 {
		return fmt.Sprintf("map %s: %v; %v", r.mapName, r.cause, ErrInput)
	}
	return fmt.Sprintf("map %s: %v; no content has changed, and the entries that the file lists were renewed (%d)", r.mapName, r.cause, r.renewed)
}

func (r *refusal) Unwrap() []error { return []error{r.cause, ErrInput} }

func (m *Map) badInput(err error) error {
	return &refusal{mapName: m.Name, cause: err}
}

// write checks a list against the map's options, content and free capacity, and then writes the list.
func (m *Map) write(ctx context.Context, l *list, o Options) (Report, error) {
	if err := m.checkOptions(l.hasValues, l.hasDeletes || o.Replace); err != nil {
		return Report{}, err
	}
	if err := m.judge(ctx, l); err != nil {
		return Report{}, err
	}
	w := writer{Map: m, list: l, progress: o.Progress}
	w.report = Report{Map: m.Name, Keys: l.len(), OtherFamily: l.otherFamily, Excepted: l.excepted, DryRun: o.DryRun, Partial: true}
	w.report.LeftOut = strings.Join(l.leftOut, ", ")
	w.report.Warnings = slices.Concat(l.doubts, l.warnings).String()
	var err error
	if o.Replace {
		clear(l.versions) // The file is to win.
		if err = w.deleteUnlisted(ctx); err == nil {
			err = w.zeroUnlisted(ctx)
		}
	} else if err = m.checkCapacity(ctx, l); err != nil {
		return Report{}, err
	}
	if err == nil {
		err = w.writeListed(ctx)
	}
	if err != nil {
		return w.report, fmt.Errorf("map %s: the write is incomplete, and can be repeated: %w", m.Name, err)
	}
	w.report.Partial = false
	return w.report, nil
}

// checkOptions returns an error that names the option that forbids such writes on this host.
func (m *Map) checkOptions(updates, deletes bool) error {
	var cause string
	switch o := &m.Options; {
	case o.Direction == option.DirectionSend:
		cause = "direction=send, so the agent never writes this host's kernel map"
	case o.Direction == option.DirectionReceive && o.Writers != "":
		return fmt.Errorf("map %s has writers=%s, and this host only receives, so its writes do not count: run the command on a writer",
			m.Name, strings.ReplaceAll(o.Writers, "\n", ","))
	case o.Direction == option.DirectionReceive:
		cause = "direction=receive, so this host's writes do not count"
	case updates && o.Events == option.EventsDelete:
		cause = "events=delete, so this host's updates are not replicated"
	case deletes && o.Events == option.EventsUpdate:
		cause = "events=update, so this host's deletes are not replicated"
	case deletes && o.Deletes == option.DeletesNone:
		cause = "deletes=none, so this host's deletes do not count"
	case deletes && !m.DeletesCount:
		return fmt.Errorf("map %s has apply=takeover and timers, so a standby's deletes do not count: run the command on the active host", m.Name)
	default:
		return nil
	}
	return fmt.Errorf("map %s has %s: change that option, or run the command on a host without it", m.Name, cause)
}

// checkCapacity returns an error if the list's new keys do not fit beside the map's entries. An LRU
// map always passes, because it evicts old entries.
func (m *Map) checkCapacity(ctx context.Context, l *list) error {
	if !l.hasValues || m.Format.Shape.Evicts() {
		return nil
	}
	entries := 0
	err := m.Call(ctx, func(it Iteration) { entries, _ = it.State.Store.Len() })
	free := max(m.Format.Capacity-entries, 0)
	for next := 0; err == nil && l.len()-next > free; {
		if ctx.Err() != nil { // Call may succeed even though ctx is done.
			return context.Cause(ctx)
		}
		err = m.Call(ctx, func(it Iteration) {
			for end := min(next+chunkKeys, l.len()); next < end && free >= 0; next++ {
				l.prefetch(it.State, next)
				if it.State.PreviewEdit(l.key(next), l.content(next)) == reconcile.EffectAdded {
					free--
				}
			}
		})
		if free < 0 {
			return m.badInput(atLine(int(l.lines[next-1]),
				fmt.Errorf("the key does not fit, because %s, with %d in use: delete entries, or raise max_entries", m.Format.capacityText(), entries)))
		}
	}
	return err
}
