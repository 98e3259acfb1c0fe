package schema

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// Schema holds the compiled fields of one map. It is immutable.
type Schema struct {
	Key, Value Part
	sources    []Source
}

// Type is the type of a map's keys or values.
type Type struct {
	Bytes  int
	Layout layout.Layout // zero without BTF, in which case fields must be byte ranges
}

// Compile locates the fields in a map's types. The error joins one error for each invalid field, with the cause and the valid
// alternatives.
//
// The resulting Schema can describe Number fields, but cannot translate them: see CompileWithTables.
func Compile(fields []Field, key, value Type) (*Schema, error) {
	return CompileWithTables(fields, key, value, nil)
}

// CompileWithTables is Compile with the types of the tables that Number fields name.
func CompileWithTables(fields []Field, key, value Type, tables TableTypes) (*Schema, error) {
	s := &Schema{Key: newPart("key", key), Value: newPart("value", value)}
	var faults []error
	for _, f := range fields {
		if err := s.add(f, tables); err != nil {
			faults = append(faults, fmt.Errorf("field %s: %w", f.Name, err))
		}
	}
	if err := errors.Join(faults...); err != nil {
		return nil, err
	}
	if err := s.Value.keepSince(); err != nil {
		return nil, err
	}
	for _, p := range []*Part{&s.Key, &s.Value} {
		if err := p.finish(); err != nil {
			return nil, err
		}
	}
	for _, f := range s.Value.fields {
		if err := s.Key.apartFrom(f.whenKey); err != nil {
			return nil, fmt.Errorf("field %s: %w", s.Value.describe(&f), err)
		}
	}
	return s, nil
}

// String describes all fields by their byte offsets. Members can exchange the map only if their descriptions are equal.
func (s *Schema) String() string {
	var all []string
	for _, p := range []*Part{&s.Key, &s.Value} {
		for i := range p.fields {
			all = append(all, p.describe(&p.fields[i]))
		}
	}
	return strings.Join(all, ", ")
}

// errNoTypes is the error for a field that names a struct member in a map without BTF.
var errNoTypes = errors.New("the map has no types (BTF), or this process may not read them: grant it CAP_BPF and CAP_PERFMON (before Linux 5.13 CAP_SYS_ADMIN), give the object file that the map was loaded from (types), or name the bytes, such as value[8:16]")

// split returns the Part that a field name starts with, key or value, and the rest of the name.
func (s *Schema) split(name string) (p *Part, rest string) {
	for _, p := range []*Part{&s.Key, &s.Value} {
		if rest, is := strings.CutPrefix(name, p.name); is && (rest == "" || rest[0] == '.' || rest[0] == '[') {
			return p, rest
		}
	}
	return nil, name
}

func (s *Schema) add(f Field, tables TableTypes) error {
	if err := f.Check(); err != nil {
		return err
	}
	p, rest := s.split(f.Name) // Check has ensured that p is not nil.
	at, err := p.find(rest)
	if err != nil {
		return err
	}
	if f.Kind == Same || IsForm(f) { // These translate nothing, so they are validated but not stored.
		for name, value := range f.When {
			if _, err := s.condition(p, name, value); err != nil {
				return fmt.Errorf("when %s=%s: %w", name, value, err)
			}
		}
		return nil
	}
	return s.addAt(f, p, at, tables)
}

// numbersIn returns the members of a struct that has nothing but numbers, or else nil.
func numbersIn(at layout.Part) (numbers []layout.Part) {
	for _, member := range at.Layout.Fields {
		if at.Layout.Kind != layout.Struct || member.Layout.Kind != layout.Int {
			return nil
		}
		numbers = append(numbers, layout.Part{Offset: at.Offset + member.Offset, Bits: member.Bits, Layout: member.Layout})
	}
	return numbers
}

// addAt adds a field for the bytes at a place of p. A counter for a struct of numbers is one for each.
func (s *Schema) addAt(f Field, p *Part, at layout.Part, tables TableTypes) (err error) {
	if numbers := numbersIn(at); f.Kind == Count && numbers != nil {
		for _, number := range numbers {
			err = cmp.Or(err, s.addAt(f, p, number, tables))
		}
		return err
	}
	out := field{kind: f.Kind, initial: f.Initial, deadline: f.Deadline, up: f.Up, bitRange: f.Bits != "", at: at.Offset / 8, bytes: at.Layout.Bytes, number: at.Layout}
	out.unit, _ = parseUnit(f.Unit)
	switch {
	case at.Bits != 0 && (f.Kind != Local || f.Bits != ""):
		return errors.New("it is a bit field, which can only be local, as a whole")
	case at.Bits != 0:
		if out.mask, _, err = at.Match("0"); err != nil {
			return err
		}
		out.bytes = len(out.mask)
	case f.Bits != "":
		if at.Layout.Kind != layout.Int || out.bytes > 8 {
			return fmt.Errorf("bits are for numbers of 1, 2, 4 or 8 bytes; this is %s", out.describe())
		}
		bits, err := parseBits(f.Bits, 8*out.bytes)
		if err != nil {
			return err
		}
		out.mask = make([]byte, out.bytes)
		at.Layout.Store(out.mask, bits)
	}
	if err := p.fits(&out); err != nil {
		return err
	}
	if f.References {
		counter := out
		counter.kind = Count
		if err := p.fits(&counter); err != nil || at.Bits != 0 || p.references.Bytes > 0 {
			return cmp.Or(err, errors.New("want one whole number with references in a value"))
		}
		p.references = Counter{out.at, out.bytes}
	}
	if f.Since != "" {
		if out.since, err = s.since(p, f.Since); err != nil {
			return fmt.Errorf("since %s: %w", f.Since, err)
		}
	}
	for name, value := range f.When {
		tested, conditions := p, &out.when
		if of, _ := s.split(strings.TrimSuffix(name, "!")); of == &s.Key && p == &s.Value && out.named() {
			tested, conditions = of, &out.whenKey
		}
		c, err := s.condition(tested, name, value)
		if err != nil {
			return fmt.Errorf("when %s=%s: %w", name, value, err)
		}
		*conditions = append(*conditions, c)
		slices.SortFunc(*conditions, func(a, b condition) int {
			return cmp.Or(cmp.Compare(a.at, b.at), bytes.Compare(a.mask, b.mask), bytes.Compare(a.want, b.want))
		})
	}
	if out.named() {
		out.nameBytes = len(interfaceName{})
	}
	if f.Kind == Number || f.Kind == HardwareAddress {
		if out.source, err = s.source(f, tables); err != nil {
			return err
		}
		if p == &s.Key && out.copies() {
			s.sources[out.source].copiedInKeys = true
		}
		if out.from = s.sources[out.source]; out.from.name != nil {
			out.nameBytes = out.from.name.Bytes()
		}
	}
	p.fields = append(p.fields, out)
	return nil
}

// since locates the named struct member, in which a program stores when it last reset its counters (Field.Since).
func (s *Schema) since(p *Part, name string) (Counter, error) {
	of, rest := s.split(name)
	if of == nil {
		of, rest = p, "."+name
	}
	if of != p {
		return Counter{}, errors.New("the value must say it, because the program writes both at once")
	}
	at, err := p.find(rest)
	if err != nil {
		return Counter{}, err
	}
	f := field{kind: Count, at: at.Offset / 8, bytes: at.Layout.Bytes, number: at.Layout}
	if at.Bits != 0 || p.fits(&f) != nil {
		return Counter{}, fmt.Errorf("this must be a number of 4 or 8 bytes at a multiple of its size; it is %s at byte %d", f.describe(), f.at)
	}
	return Counter{f.at, f.bytes}, nil
}

// References returns the location of the element's reference count (Field.References), or zero if there is none.
func (p *Part) References() Counter { return p.references }

// keepSince checks that all counters are reset at the same time, and makes the struct member that holds this time (Field.Since) a
// Local field, because each host resets its counters on its own.
func (p *Part) keepSince() error {
	since := p.Since()
	for i := range p.fields {
		switch f := &p.fields[i]; {
		case f.kind == Count && f.since != since:
			return errors.New("some count fields begin again (since) and others do not, or at another time: make the others local")
		case since.Bytes > 0 && Overlap(f.at, f.bytes, since.At, since.Bytes) && (f.kind != Local || f.when != nil || f.mask != nil || f.at != since.At || f.bytes != since.Bytes):
			return fmt.Errorf("field %s: counters of this host count since then, and those of other hosts since another time: leave the field out", p.describe(f))
		}
	}
	if since.Bytes > 0 && !slices.ContainsFunc(p.fields, func(f field) bool { return f.at == since.At }) {
		p.fields = append(p.fields, field{kind: Local, at: since.At, bytes: since.Bytes, number: NumberOf(since.Bytes)})
	}
	return nil
}

// find resolves what follows "key" or "value" in a field name: a struct member, a byte range, or, if empty, the whole part.
func (p *Part) find(rest string) (layout.Part, error) {
	if strings.HasPrefix(rest, "[") && strings.Contains(rest, ":") {
		from, to, err := parseRange(rest)
		if err != nil || from >= to || to > p.hostBytes {
			return layout.Part{}, fmt.Errorf("%s is no range of bytes: the %s has %d bytes, so want [FROM:TO] with FROM < TO <= %d", rest, p.name, p.hostBytes, p.hostBytes)
		}
		return layout.Part{Offset: 8 * from, Layout: NumberOf(to - from)}, nil
	}
	if rest == "" && !p.layout.Known() {
		return layout.Part{Layout: NumberOf(p.hostBytes)}, nil
	}
	if !p.layout.Known() {
		return layout.Part{}, errNoTypes
	}
	return p.layout.Find(strings.TrimPrefix(rest, "."))
}

// parseRange parses a byte range such as [8:16].
func parseRange(text string) (from, to int, err error) {
	inner, closed := strings.CutSuffix(text[1:], "]")
	if !closed {
		return 0, 0, errors.New("] is missing")
	}
	first, last, _ := strings.Cut(inner, ":")
	if from, err = strconv.Atoi(first); err != nil || from < 0 {
		return 0, 0, errors.New("no number")
	}
	to, err = strconv.Atoi(last)
	return from, to, err
}

// NumberOf returns a layout for size untyped bytes: an integer if size is 1, 2, 4 or 8, and otherwise raw bytes.
func NumberOf(size int) layout.Layout {
	l := layout.Layout{Kind: layout.Bytes, Bytes: size}
	if size == 1 || size == 2 || size == 4 || size == 8 {
		l.Kind = layout.Int
	}
	return l
}

// A Time field must not wrap within this uptime.
const longestUptime = 10 * 365 * 24 * time.Hour

// fits returns an error if a field's size, type or position does not suit its kind.
func (p *Part) fits(f *field) error {
	number := f.number.Kind == layout.Int || f.number.Kind == layout.Enum
	switch {
	case p.name == "key" && !f.named():
		return fmt.Errorf("a key must name the same element on all hosts, and %s bytes do not: in a key, only interface, hardware address and number are possible", f.kind)
	case f.kind == Interface && (!number || f.bytes < 2):
		return fmt.Errorf("an interface index is a number of 2, 4 or 8 bytes; this is %s", f.describe())
	case f.kind == Number && (!number || f.bytes > 8):
		return fmt.Errorf("a number has 1, 2, 4 or 8 bytes; this is %s", f.describe())
	case f.kind == HardwareAddress && f.bytes != hardwareBytes:
		return fmt.Errorf("a hardware address has %d bytes; this is %s", hardwareBytes, f.describe())
	case f.kind == Count && (!number || f.bytes < 4 || f.at%f.bytes != 0):
		return fmt.Errorf("a counter is a number of 4 or 8 bytes at a multiple of its size, else programs cannot add to it atomically; this is %s at byte %d", f.describe(), f.at)
	case f.kind == Time && (!number || f.bytes < 4):
		return fmt.Errorf("a time is a number of 4 or 8 bytes; this is %s", f.describe())
	case f.kind == Time:
		const mostHz = 1000
		c := (&Host{Hz: mostHz}).clock(f.unit)
		if lasts := scale(f.most(), c.ns, c.per); lasts < uint64(longestUptime) {
			return fmt.Errorf("%d bytes count %s for %v only and then begin again, so the moment is not known: make it local", f.bytes, f.unit, time.Duration(lasts).Round(time.Second))
		}
	}
	return nil
}

func (f *field) describe() string {
	return strings.TrimSpace(fmt.Sprintf("%s of %s", cmp.Or(f.number.Type, f.number.Kind), phrase.Count(f.bytes, "byte")))
}

// condition compiles the test name=value, whose struct member must be in the part p. A name that ends in "!" negates the test.
func (s *Schema) condition(p *Part, name, value string) (condition, error) {
	name, not := strings.CutSuffix(name, "!")
	of, rest := s.split(name)
	if of == nil {
		of, rest = p, "."+name
	}
	if of != p {
		return condition{}, fmt.Errorf("a field of the %s can depend on the %s only", p.name, p.name)
	}
	at, err := p.find(rest)
	if err != nil {
		return condition{}, err
	}
	mask, want, err := at.Match(value)
	if err != nil {
		return condition{}, err
	}
	return condition{at: at.Offset / 8, mask: mask, want: want, not: not}, nil
}

// ErrOverlap is wrapped by the error for two fields that share bytes.
var ErrOverlap = errors.New("share bytes")

// finish checks the fields for overlaps, and assigns each field its offset in the shared form.
func (p *Part) finish() error {
	slices.SortStableFunc(p.fields, func(a, b field) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.bytes, b.bytes), cmp.Compare(p.describe(&a), p.describe(&b)))
	})
	p.sharedBytes = p.hostBytes
	from := 0
	for i := range p.fields {
		if f := &p.fields[i]; !f.named() {
			if f.at > from {
				p.state = append(p.state, span{from, f.at})
			}
			from = max(from, f.at+f.bytes)
		}
	}
	if from < p.hostBytes {
		p.state = append(p.state, span{from, p.hostBytes})
	}
	for i := range p.fields {
		f := &p.fields[i]
		for j := range p.fields[:i] {
			if o := &p.fields[j]; Overlap(f.at, f.bytes, o.at, o.bytes) && !excludes(f.when, o.when) && !excludes(f.whenKey, o.whenKey) {
				return fmt.Errorf("fields %s and %s %w: leave one out, or give each a condition (when) on the same member that tells them apart", p.describe(o), p.describe(f), ErrOverlap)
			}
		}
		if err := p.apartFrom(f.when); err != nil {
			return fmt.Errorf("field %s: %w", p.describe(f), err)
		}
		f.slot = f.at
		if f.named() || f.kind == Time && f.bytes < timeBytes {
			f.slot = p.sharedBytes
			p.sharedBytes += f.slotBytes()
		}
	}
	return nil
}

// apartFrom returns an error if a condition tests bytes of a declared field, because those bytes differ between hosts.
func (p *Part) apartFrom(conditions []condition) error {
	for i := range p.fields {
		for _, c := range conditions {
			if f := &p.fields[i]; Overlap(f.at, f.bytes, c.at, len(c.mask)) {
				return fmt.Errorf("its condition looks at bytes of the field %s, which differ between hosts: choose another member", p.describe(f))
			}
		}
	}
	return nil
}

// Overlap reports whether n bytes at a and m bytes at b have a byte in common.
func Overlap(a, n, b, m int) bool { return a < b+m && b < a+n }

// excludes reports whether no value meets both lists of conditions.
func excludes(a, b []condition) bool {
	for _, c := range a {
		for _, d := range b {
			if c.at != d.at || !bytes.Equal(c.mask, d.mask) {
				continue
			}
			if same := bytes.Equal(c.want, d.want); same && c.not != d.not || !same && !c.not && !d.not {
				return true
			}
		}
	}
	return false
}

// describe returns the text of a field in Schema.String.
func (p *Part) describe(f *field) string {
	text := fmt.Sprintf("%s[%d:%d] %s", p.name, f.at, f.at+f.bytes, f.kind)
	if f.kind == Time {
		text += " " + f.unit.String()
	}
	if f.from.name != nil { // The table's path may differ between hosts, so it is left out.
		text += fmt.Sprintf(" by %d bytes", f.nameBytes)
	}
	if f.mask != nil {
		text += fmt.Sprintf(" bits %x", f.mask)
	}
	if f.initial {
		text += " initial"
	}
	if f.since.Bytes > 0 {
		text += fmt.Sprintf(" since [%d:%d]", f.since.At, f.since.At+f.since.Bytes)
	}
	separator := " when "
	for i, c := range slices.Concat(f.when, f.whenKey) {
		tested := p.name
		if i >= len(f.when) {
			tested = "key"
		}
		text += separator + c.describe(tested)
		separator = " and "
	}
	return text
}

// describe returns the text of a condition on the key or the value.
func (c *condition) describe(tested string) string {
	equals := "="
	if c.not {
		equals = "!="
	}
	text := fmt.Sprintf("%s[%d:%d]%s%x", tested, c.at, c.at+len(c.mask), equals, c.want)
	if slices.ContainsFunc(c.mask, func(b byte) bool { return b != 0xff }) {
		text += fmt.Sprintf("&%x", c.mask)
	}
	return text
}
