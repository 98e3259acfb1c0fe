package hostmap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap/ports"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Translated converts between the host form and the shared form of a kernel map that has fields (MapOptions.Fields), a Subset, or
// per-CPU values. Of the methods of mapwatch.Map, only Layouts describes the host form.
type Translated struct {
	mapwatch.Map // in host form
	schema       *schema.Schema
	view         *host.View
	tables       *tables // nil if no field needs a lookup table
	subset       *Subset // nil: all elements are shared
	profiled     profiled
	keepsLater   bool   // Apply preserves later times, which show that a program uses the element.
	keptShowsUse bool   // Only local and count fields show a use, so reads sum them over all CPUs or copies.
	anyCPU       bool   // A write on any one CPU is a change of the element.
	zeros        []byte // one CPU's value in a new element; nil unless anyCPU is set
	// levels is reconcile.Map.Levels, or nil.
	levels func(key []byte) func(cpu engine.Content) bool
	// noInPlace is why the agent cannot overwrite an element and leave its local and count fields untouched. It is nil if the
	// agent can, or if there are no such fields.
	noInPlace error
	counters  []schema.Counter
	tally     mapwatch.Tally // nil: there are no counters
	// overwrites receives an element's value just before Apply replaces it, so that the write cannot hide that a packet has used
	// the element. It may be nil.
	overwrites func(key, value []byte, at int64)
	now        func() int64   // the boot clock
	timers     *Timers        // nil if the agent manages no timers
	timedValue *layout.Layout // the values' layout, if "idle-timeout" may imply managed timers
	references *References    // nil without a reference count field
	// declaredKey and declaredValue are the result of DeclaredLayouts. Both are unknown unless the map has forms.
	declaredKey, declaredValue layout.Layout
}

// translate wraps m so that it translates the fields of c. If it returns an error, m is closed. If first is not nil, it is
// another kernel map of the same configured map, and m shares its tables.
func (o *Opener) translate(c option.Parsed, m mapwatch.Map, first *Translated) (Map, error) {
	shape := m.Shape()
	if err := CheckPerCPU(c.MapOptions, shape); err != nil {
		m.Close()
		return nil, err
	}
	timedValue := impliedTimerValue(c, m)
	m, err := withAllocators(o.Kernel, c, m, c.AdoptsTimers() || timedValue != nil)
	if err != nil {
		return nil, err
	}
	if !c.NeedsSchema() && timedValue == nil && shape.CPUs == 0 {
		return plain{m}, nil
	}
	t := &Translated{Map: m, view: o.View, now: o.Kernel.Now, keepsLater: c.Refresh > 0, timedValue: timedValue}
	key, value := m.Layouts()
	err = c.Err
	if err == nil && c.Types != "" {
		key, value, err = option.FileTypes(c.Types, shape)
	}
	if err == nil {
		err = option.FitsProfile(c, schema.Type{Bytes: shape.KeyBytes, Layout: key}, schema.Type{Bytes: shape.ValueBytes, Layout: value}, o.tableTypes(c, shape.ID))
	}
	if err == nil {
		t.schema, err = schema.CompileWithTables(c.FieldList, schema.Type{Bytes: shape.KeyBytes, Layout: key}, schema.Type{Bytes: shape.ValueBytes, Layout: value}, o.tableTypes(c, shape.ID))
		if errors.Is(err, schema.ErrOverlap) && c.Profile != "" {
			err = fmt.Errorf("%w; to replace a field of the profile, name it as 'mapgossip profiles %s' does", err, c.Profile)
		}
	}
	if forms := option.Forms(&c); err == nil && len(forms) > 0 {
		t.declaredKey, t.declaredValue, err = schema.Declare(forms, key, value)
	}
	if errors.Is(err, mapwatch.ErrNotFound) { // A table is missing, and may appear later.
		m.Close()
		return nil, err
	}
	if err == nil && t.schema.Key.Has() && !option.HasPlainKeys(shape) {
		err = fmt.Errorf("the key of a map of type %s has no fields: it is an index or a prefix", shape.Type)
	}
	if err == nil {
		t.subset, err = newSubset(c, t.schema, shape)
	}
	if err != nil {
		m.Close()
		return nil, fmt.Errorf("%w: %w", option.ErrConfig, err)
	}
	if err := o.View.Begin(t.schema.Value.HasJiffies()); err != nil {
		m.Close()
		return nil, err
	}
	t.profiled = newProfiled(c)
	t.keptShowsUse = c.Refresh > 0 && t.schema.Value.Keeps() && !t.schema.Value.HasKind(schema.Time)
	if first != nil {
		t.tables = first.tables
	} else if t.tables, err = o.readTables(t.schema); err != nil {
		m.Close()
		return nil, err
	}
	if t.schema.Value.Keeps() {
		t.noInPlace = m.InPlace(value)
	}
	if c.PerCPU == option.PerCPUAny || c.PerCPU == option.PerCPUSum {
		t.anyCPU = true
		t.zeros = make([]byte, shape.ValueBytes)
		_ = m.InPlace(value) // After a failure, a levelling write reads the CPUs that it spares, and writes them back.
	}
	t.counters = t.schema.Value.Counters()
	if err := checkCounters(c.MapConfig, len(t.counters), shape); err != nil {
		m.Close()
		return nil, err
	}
	if len(t.counters) > 0 {
		if t.tally, err = o.openTally(t, value); err != nil {
			m.Close()
			return nil, err
		}
	}
	if t.timers, err = openTimers(c.Timer, m, value); err != nil {
		t.Close()
		return nil, err
	}
	if t.references, err = openReferences(c.MapConfig, t, value); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// Close implements mapwatch.Map.
func (m *Translated) Close() error {
	var err error
	if m.tally != nil {
		err = m.tally.Close()
	}
	if m.timers != nil {
		err = errors.Join(err, m.timers.Close())
	}
	if m.references != nil {
		err = errors.Join(err, m.references.Close())
	}
	return errors.Join(err, m.Map.Close())
}

// String describes the fields and the Subset of a map. It is empty if the map has neither.
func (m *Translated) String() string {
	if m == nil {
		return ""
	}
	if m.subset == nil {
		return m.schema.String()
	}
	return strings.TrimPrefix(m.schema.String()+", "+m.subset.String(), ", ")
}

func (m *Translated) Instruct(r *reconcile.Map) {
	fields := m.describe()
	r.SetFields(fields)
	if m.anyCPU {
		m.levels = r.Levels
	}
	if fields.Steady != nil && m.keepsLater && m.Map.Shape().CPUs == 0 {
		m.overwrites = r.Conns.Overwrites
	}
}

// describe returns what policies must know of the map's fields.
func (m *Translated) describe() policy.Fields {
	value := &m.schema.Value
	f := policy.Fields{
		AppendLocal:    value.AppendLocal,
		AppendCounts:   value.AppendCounts,
		AppendInserted: value.AppendInserted,
		WithTimes:      value.WithTimes,
		HasLocalBits:   value.HasLocalBits(),
		HasInitial:     value.HasInitial(),
	}
	if m.subset != nil {
		f.Private = m.subset.Private
	}
	if m.HasNames() {
		f.Names = names{m}
	}
	if value.HasDeadline() {
		f.Deadline = value.Deadline
	}
	if value.Has() {
		f.Normal = func(dst, v []byte) []byte { return value.Normal(dst, v, m.Host()) }
	}
	if value.HasKind(schema.Time) {
		f.Steady = m.steady
		f.Later = func(a, b []byte) (int64, time.Duration) { return value.Later(a, b, m.Host()) }
	}
	return f
}

// steady appends the bytes of a value in shared form that a mere use does not change.
func (m *Translated) steady(dst, value []byte) []byte {
	dst = m.schema.Value.Steady(dst, value, m.Host())
	// A CPU that has only zeros differs from one that has only a time.
	if m.anyCPU && m.schema.Value.HasAnyTime(value) {
		dst = append(dst, 1)
	}
	return dst
}

func (m *Translated) Fields() *Translated     { return m }
func (m *Translated) Watched() []mapwatch.Map { return []mapwatch.Map{ports.Unwrap(m.Map)} }
func (m *Translated) IDs() []uint32           { return []uint32{m.Map.Shape().ID} }

// Shape implements mapwatch.Map.
func (m *Translated) Shape() mapwatch.Shape {
	s := m.Map.Shape()
	s.KeyBytes, s.ValueBytes, s.CPUs = m.schema.Key.Bytes(), m.schema.Value.Bytes(), 0
	return s
}

// Host returns the current host facts, including the map's tables.
func (m *Translated) Host() *schema.Host { return m.tables.join(m.view.Host()) }

// CurrentHost is Host after the interfaces and tables were reloaded.
func (m *Translated) CurrentHost() *schema.Host {
	m.readUnknown()
	return m.Host()
}

// AppendSharedKey appends the shared form of a key. If the key contains an unknown number, the interfaces and tables are
// reloaded. known is false if the number is still unknown, so that the key means nothing on another host.
func (m *Translated) AppendSharedKey(dst, key []byte) (shared []byte, known bool) {
	if shared, known = m.schema.Key.Shared(dst, key, m.Host()); !known {
		m.readUnknown()
		shared, known = m.schema.Key.Shared(dst, key, m.Host())
	}
	return shared, known
}

// appendSharedValue appends the shared form of an element's value. If the value contains an unknown interface index or row
// number, the interfaces and tables are reloaded. known is false if the number is still unknown.
func (m *Translated) appendSharedValue(dst, key, value []byte) (shared []byte, known bool) {
	if shared, known = m.schema.SharedValue(dst, key, value, m.Host()); !known {
		m.readUnknown()
		shared, known = m.schema.SharedValue(dst, key, value, m.Host())
	}
	return shared, known
}

// SharedKey returns the shared form of a key.
func (m *Translated) SharedKey(key []byte) []byte {
	if m == nil {
		return key
	}
	shared, _ := m.AppendSharedKey(nil, key)
	return shared
}

// HostKey translates a key from shared form to host form. It fails if this host cannot resolve a name in the key.
func (m *Translated) HostKey(key []byte) ([]byte, error) {
	return m.schema.Key.Host(nil, key, nil, m.Host())
}

// AppendHostKey appends the host form of a key, if this host can resolve the names in it.
func (m *Translated) AppendHostKey(dst, key []byte) []byte {
	longer, err := m.schema.Key.Host(dst, key, nil, m.Host())
	if err != nil {
		return dst
	}
	return longer
}

// ShowKey returns a key as this host's kernel map would have it, for display. Local fields keep the bytes of the host that wrote
// the entry. An interface or table row that this host lacks becomes the number zero.
func (m *Translated) ShowKey(key []byte) []byte {
	if m == nil {
		return key
	}
	shown, _ := m.schema.Key.Host(nil, key, key, m.Host())
	return shown
}

// ShowValue is ShowKey for a value.
func (m *Translated) ShowValue(value []byte) []byte {
	if m == nil {
		return value
	}
	shown, _ := m.schema.Value.Host(nil, value, value, m.Host())
	return shown
}

// Alike reports whether two values in shared form are equal, ignoring time, local and count fields, which may differ between an
// entry and its kernel element.
func (m *Translated) Alike(a, b []byte) bool {
	if m == nil {
		return bytes.Equal(a, b)
	}
	return m.schema.Value.Alike(m.ShowValue(a), m.ShowValue(b))
}

// absent reports whether the map is an array and the value, in shared form, is all zeros apart from local fields that no other
// host starts with. Such an element counts as absent.
func (m *Translated) absent(value []byte) bool {
	return m.Map.Shape().IsArray() && !m.schema.Value.HasInitialBytes(value) && m.replicatesZeros(value)
}

// replicatesZeros reports whether all replicated bytes of a value in shared form are zero.
func (m *Translated) replicatesZeros(value []byte) bool {
	normal := m.schema.Value.Normal(nil, value, m.Host())
	return !slices.ContainsFunc(normal, func(b byte) bool { return b != 0 })
}

// isVacant reports whether an array element, in host form, is vacant on every CPU (see schema.Part.IsVacant). Writing such an element
// is what an insert is in other maps.
func (m *Translated) isVacant(element []byte) bool {
	if element == nil { // A lookup finds no element of zeros.
		return true
	}
	shape := m.Map.Shape()
	for cpu := range max(shape.CPUs, 1) {
		if !m.schema.Value.IsVacant(shape.Slot(element, cpu)) {
			return false
		}
	}
	return true
}

// Lookup implements mapwatch.Map. If CPUs have different values, it returns one of these.
func (m *Translated) Lookup(key []byte) ([]byte, error) {
	cpus, err := m.Contents(key)
	if err != nil {
		return nil, err
	}
	for _, c := range cpus {
		if c.Present {
			return c.Value, nil
		}
	}
	return nil, fmt.Errorf("look up key in map %s: %w", m.Map.Shape().Target, mapwatch.ErrNotFound)
}

// Unlisted implements Map. An array element whose only nonzero bytes are counters counts as absent, although programs still read
// it. Unlisted returns that element.
func (m *Translated) Unlisted(key, _ []byte) engine.Content {
	own, err := m.HostKey(key)
	if err != nil || len(m.counters) == 0 {
		return engine.Content{}
	}
	value, err := m.Map.Lookup(own)
	if err != nil {
		return engine.Content{}
	}
	value, _ = m.appendSharedValue(nil, own, value)
	return engine.Content{Present: true, Value: value}
}

// Scan implements mapwatch.Map. It skips elements whose key contains a number that this host cannot name. An element whose CPUs
// have different values is passed once for each distinct value.
func (m *Translated) Scan(ctx context.Context, fn func(keys, values []byte, n int) error) error {
	var shared sharedChunk
	err := scan.Reader{}.Read(ctx, m.Map, func(c scan.Chunk) error {
		shared.translate(m, c)
		return fn(shared.keys, shared.values, shared.count)
	})
	if err == nil && m.subset != nil {
		m.subset.scanned(shared.private)
	}
	return err
}

// addOtherCPUs adds the local and count fields of an element's other CPUs to shared, the shared form of its first CPU's value.
// Without a time field only those fields show a use, and a packet on any CPU must renew the element.
func (m *Translated) addOtherCPUs(shared, element []byte) {
	if !m.keptShowsUse {
		return
	}
	shape := m.Map.Shape()
	for cpu := 1; cpu < shape.CPUs; cpu++ {
		m.schema.Value.AddKept(shared, shape.Slot(element, cpu))
	}
}

// sharedChunk is a reusable buffer of elements in shared form.
type sharedChunk struct {
	keys, values []byte
	count        int
	variants     variants
	private      int // how many private elements all calls of translate have skipped
}

// translate refills s with the elements of c, converted to shared form. It skips an element if the option "only" excludes it.
func (s *sharedChunk) translate(m *Translated, c scan.Chunk) {
	s.keys, s.values, s.count = s.keys[:0], s.values[:0], 0
	for i := range c.Len {
		key, element := c.Key(i), c.Value(i)
		if m.subset != nil && m.isPrivate(key, element, m.Host()) {
			s.private++
			continue
		}
		s.variants.read(m, element)
		if m.anyCPU {
			s.variants.newestFirst(m)
		}
		for _, value := range s.variants.values {
			longer, known := m.AppendSharedKey(s.keys, key)
			if !known {
				break
			}
			at := len(s.values)
			s.values, _ = m.appendSharedValue(s.values, key, value)
			if len(s.variants.values) == 1 && m.absent(s.values[at:]) {
				s.values = s.values[:at]
				break
			}
			if len(s.variants.values) == 1 {
				m.addOtherCPUs(s.values[at:], element)
			}
			s.keys = longer
			s.count++
		}
	}
}

// Apply implements mapwatch.Map. An existing element keeps its local fields (see mapwatch.Op.Keep) and, with MapOptions.Refresh,
// any time that is later than the entry's. If a time is kept, Op.Value is set to the resulting value.
//
// HAZARD: which fields are local can depend on the rest of the value (schema.Field.When), so Apply reads the element first. If a
// program changes the deciding bytes between the read and the write, the element keeps the wrong bytes. Likewise, if a program
// makes the first write to an array element in that instant, the entry's initial fields (schema.Field.Initial) win.
func (m *Translated) Apply(ops []mapwatch.Op) {
	host, shape := m.Host(), m.Map.Shape()
	keepsLocal, depends := m.schema.Value.Keeps(), m.schema.Value.LocalDepends()
	own, of := make([]mapwatch.Op, 0, len(ops)), make([]*mapwatch.Op, 0, len(ops))
	memory := make([]byte, 0, len(ops)*(shape.KeyBytes+2*shape.ElementBytes()))
	take := func(bytes int) []byte { // The result stays valid when memory is reallocated.
		at := len(memory)
		memory = append(memory, make([]byte, bytes)...)
		return memory[at:len(memory):len(memory)]
	}
	var value, keep, shared []byte
	var now int64
	if m.overwrites != nil {
		now = m.now()
	}
	mayFill := shape.IsArray() && m.schema.Value.HasInitial()
	updatesRead := depends || m.keepsLater || mayFill
	reads := func(op mapwatch.Op) bool {
		return m.subset != nil || (!op.Delete && updatesRead) || m.levelling(op.Key) != nil
	}
	var elements [][]byte // the existing elements for ops[first:]; earlier ops, such as leading deletes, need no read
	first := slices.IndexFunc(ops, reads)
	if first >= 0 {
		elements = m.lookupAll(len(ops)-first, func(i int) []byte { return ops[first+i].Key })
	}
	for i := range ops {
		m.Prefetch(i, len(ops), func(j int) []byte { return ops[j].Value })
		op := &ops[i]
		at := len(memory)
		if memory, op.Err = m.schema.Key.Host(memory, op.Key, nil, host); op.Err != nil {
			if op.Delete { // A key without a host form cannot be in the map.
				op.Err = nil
			}
			m.noteMootKey(op.Err, op.Value)
			continue
		}
		write := mapwatch.Op{Key: memory[at:len(memory):len(memory)], Delete: op.Delete, IfAbsent: op.IfAbsent, IfPresent: op.IfPresent}
		entry := op.Value
		outdated := m.levelling(op.Key)
		levels := outdated != nil
		if op.Delete && (keepsLocal || levels) && shape.IsArray() { // A delete would also zero the bytes to keep.
			write.Delete, entry = false, make([]byte, m.schema.Value.Bytes())
		}
		var element []byte
		rowless := m.tables != nil && !write.Delete && m.schema.Rowless(entry) != nil
		if elements != nil && i >= first {
			element = elements[i-first]
		} else if m.subset != nil || rowless || levels || (!write.Delete && updatesRead) {
			if element, op.Err = m.Map.Lookup(write.Key); op.Err != nil && !errors.Is(op.Err, mapwatch.ErrNotFound) {
				continue
			}
		}
		if element != nil && m.isPrivate(write.Key, element, host) {
			if !op.Delete {
				op.Err = ErrPrivate
			}
			continue
		}
		if levels && element == nil { // A program has just deleted the element.
			op.Err = nil
			continue
		}
		if element != nil && op.IfAbsent {
			op.Err = mapwatch.ErrExists
			continue
		}
		if !write.Delete {
			if value, op.Err = m.schema.Value.Host(value[:0], entry, nil, host); op.Err != nil {
				continue
			}
			write.Value = take(shape.ElementBytes())
			if keepsLocal || levels {
				write.Keep = take(shape.ElementBytes())
			}
			fills := mayFill && !op.Delete && m.isVacant(element)
			for cpu := range max(shape.CPUs, 1) {
				var present []byte
				if element != nil {
					present = shape.Slot(element, cpu)
				}
				to := shape.Slot(write.Value, cpu)
				copy(to, value)
				if m.keepsLater && present != nil {
					m.schema.Value.KeepLater(to, present, entry, m.view.Now().UnixNano(), host, m.view.Earlier())
				}
				if rowless && present != nil {
					m.schema.KeepRowless(to, present, entry, host)
				}
				if keepsLocal {
					keep = m.schema.Value.Keep(keep[:0], entry, present)
					if fills {
						m.schema.Value.UnmarkInitial(keep, entry)
					}
					copy(shape.Slot(write.Keep, cpu), keep)
				}
			}
			if levels && !m.spare(&write, element, outdated) {
				continue
			}
			if m.overwrites != nil && element != nil {
				shared, _ = m.schema.SharedValue(shared[:0], write.Key, element, host)
				m.overwrites(op.Key, shared, now)
				if !bytes.Equal(write.Value, value) {
					op.Value, _ = m.schema.SharedValue(nil, write.Key, write.Value, host)
				}
			} else if m.overwrites != nil {
				m.overwrites(op.Key, nil, now)
			}
		}
		own, of = append(own, write), append(of, op)
	}
	m.Map.Apply(own)
	for i, op := range of {
		op.Err = own[i].Err
	}
}

// Change translates a change record to shared form in place. The new key and value are appended to memory, which is returned.
//
// stays reports that the record must not be replicated. That is so if the option "only" excludes the key, or if the key has a
// number that means nothing on another host. It is also so if the value has an unknown number just after an interface has changed
// its index, because the whole map is then read again.
func (m *Translated) Change(c *mapwatch.Change, memory []byte) (_ []byte, stays bool) {
	if m.hide(c) {
		return memory, true
	}
	at, key := len(memory), c.Key
	memory, known := m.AppendSharedKey(memory, key)
	if !known {
		return memory[:at], true
	}
	c.Key = memory[at:len(memory):len(memory)]
	if c.Kind == mapwatch.Updated {
		at = len(memory)
		if memory, known = m.appendSharedValue(memory, key, c.Value); !known && m.view.Moved() {
			return memory, true
		}
		if c.Value = memory[at:len(memory):len(memory)]; m.absent(c.Value) {
			c.Kind, c.Value = mapwatch.Deleted, nil
		}
	}
	return memory, false
}

// Schema returns the compiled fields.
func (m *Translated) Schema() *schema.Schema { return m.schema }

// InPlaceError returns why the agent's writes can undo a program's changes to local fields, or nil if they cannot. m may be nil.
func (m *Translated) InPlaceError() error {
	if m == nil {
		return nil
	}
	return m.noInPlace
}

// HasInterfaces reports whether there are interface fields. m may be nil.
func (m *Translated) HasInterfaces() bool {
	return m != nil && (m.schema.Key.HasKind(schema.Interface) || m.schema.Value.HasKind(schema.Interface))
}

// HasNames reports whether the shared form replaces any field with a name, such as an interface name. m may be nil.
func (m *Translated) HasNames() bool { return m != nil && m.schema.HasNames() }

// Untranslatable returns why an entry's key and value cannot be translated for this host's kernel map, such as a missing
// interface or table row. m may be nil.
func (m *Translated) Untranslatable(key, value []byte) (keyErr, valueErr error) {
	if m.HasNames() {
		host := m.Host()
		_, keyErr = m.schema.Key.Host(nil, key, nil, host)
		m.noteMootKey(keyErr, value)
		if _, valueErr = m.schema.Value.Host(nil, value, nil, host); valueErr == nil {
			valueErr = m.rowless(value)
		}
	}
	return keyErr, valueErr
}

// HasTimes reports whether values have time fields. m may be nil.
func (m *Translated) HasTimes() bool { return m != nil && m.schema.Value.HasKind(schema.Time) }

// Now returns the wall time that m uses for translation.
func (m *Translated) Now() time.Time { return m.view.Now() }

// LatestTime returns the latest time in a value in shared form, or the zero Time, and whether the value has a
// declared deadline. m may be nil.
func (m *Translated) LatestTime(value []byte) (latest time.Time, hasDeadline bool) {
	if !m.HasTimes() {
		return latest, false
	}
	for _, at := range m.schema.Value.Times(value) {
		if at.After(latest) {
			latest = at
		}
	}
	return latest, m.schema.Value.Deadline(value) != 0
}

// IsPermanent reports whether a value in shared form has a deadline that never passes. m may be nil.
func (m *Translated) IsPermanent(value []byte) bool {
	return m != nil && m.schema.Value.Deadline(value) == math.MaxInt64
}

// HasTimeWithin reports whether a value in shared form has a time within the last d. It uses this host's clock, even if other
// members' clocks disagree. m may be nil.
func (m *Translated) HasTimeWithin(value []byte, d time.Duration) bool {
	if !m.HasTimes() {
		return false
	}
	now := m.view.Now().UnixNano()
	return m.schema.Value.HasTime(value, now-int64(d), now)
}

// WrittenEarlier returns one function for each remembered jump of the wall clock. A jump shifts the wall times that kernel
// elements translate to. Given an entry's value that the agent wrote before that jump, the function appends the value that a
// lookup of the unchanged element returns today. See restore.Opening. m may be nil.
func (m *Translated) WrittenEarlier() (moved []func(dst, value []byte) []byte) {
	if !m.HasTimes() {
		return nil
	}
	for _, was := range m.view.Earlier() {
		moved = append(moved, func(dst, value []byte) []byte { return m.schema.Value.Reread(dst, value, was, m.Host()) })
	}
	return moved
}
