package sample

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Advise proposes a field only with good evidence. This file errs on the other side: it finds the
// suspect bytes, for which there is any evidence that they mean something else on another host.
// Bytes that the code shows to come from packets or constants are not suspect.

// Compare checks the configured fields against the samples and the programs' code. The first result
// has the suspect bytes: those that may mean something else on another host, and have no field or a
// doubtful one. An item that is not Sure is a question, which any of its Answers resolves. The
// second result names the Time fields that programs use as a duration.
func (w *Watched) Compare(fields []schema.Field) (missing []Advised, wrong []string) {
	has, err := schema.Compile(fields, w.Key, w.Value)
	if err != nil {
		return nil, nil
	}
	for _, f := range Suspects(w, fields) {
		if f, open := Weigh(w, f, Examine(w, Probe(w, f))); open {
			missing = append(missing, f)
		}
	}
	for _, f := range has.Value.Places() {
		if t := w.evidence(rawWord("value", f.At, f.Bytes)); f.Kind == schema.Time && t.duration && len(t.clock) == 0 {
			wrong = append(wrong, f.Text)
		}
	}
	return missing, wrong
}

// Suspects returns the bytes that may mean something else on another host, and have no field or a
// doubtful one. Unlike Compare, it includes those that Weigh would clear by their sampled values.
func Suspects(w *Watched, fields []schema.Field) (missing []Advised) {
	has, err := schema.Compile(fields, w.Key, w.Value)
	if err != nil {
		return nil
	}
	var settled []code.Member
	for _, f := range fields {
		settled = append(settled, w.locate(f))
		if f.Since != "" {
			since := has.Value.Since()
			settled = append(settled, code.Member{At: since.At, Bytes: since.Bytes})
		}
		f.Confirmed = f.Confirmed || f.Kind == schema.Local && slices.ContainsFunc(fields, schema.Field.ConfirmsAll)
		if doubt, is := w.doubt(f); is {
			missing = append(missing, doubt)
		}
	}
	configured := slices.Clone(settled)
	advised := slices.DeleteFunc(w.Advise().Fields, func(f Advised) bool { return f.Kind != schema.Time && f.Kind != schema.Interface })
	for i, f := range advised { // The history of a number, or of one variant of a union, is stronger evidence than its latest values.
		advised[i].firm = f.present || f.When != nil
	}
	all := slices.Concat(advised, w.suspectsByCode(), w.suspectsBySamples())
	// A suspect hides later suspects within its bytes. So suspects of a known kind come first, and
	// then the longest ranges.
	rank := func(f Advised) int {
		if f.Kind != schema.Same && f.like == "" {
			return math.MaxInt
		}
		return w.locate(f.Field).Bytes
	}
	slices.SortStableFunc(all, func(a, b Advised) int { return cmp.Compare(rank(b), rank(a)) })
	for _, f := range all {
		m := w.locate(f.Field)
		if outside(m, configured).Bytes == 0 {
			continue
		}
		for i, o := range missing { // Values that refute one suspicion do not refute another one about the same bytes.
			other := f.firm || cmp.Or(o.like, o.Kind) == schema.Time && f.Kind == schema.Interface
			within := outside(m, []code.Member{w.locate(o.Field)}).Bytes == 0
			missing[i].firm = o.firm || other && within
			if OnlyNearClock(o) && Overlap(w, o.Field, f.Field) && cmp.Or(f.like, f.Kind) == schema.Time {
				// The code may give a stronger reason.
				missing[i].Reason = f.Reason
			}
		}
		if open := outside(m, settled); open.Bytes == 0 || open != m && f.Kind != schema.Same { // Part of a number cannot have a kind.
			continue
		}
		settled = append(settled, m)
		if !Fits(w, f) {
			f.Field, f.Sure, f.like = schema.Field{Name: f.Name, Kind: schema.Same}, false, cmp.Or(f.like, f.Kind)
		}
		if f.Kind == schema.Same && f.Name == m.String() {
			f.Name = MemberName(w, f.Field)
		}
		missing = append(missing, f)
	}
	var narrowed []Advised
	for _, f := range missing {
		narrowed = append(narrowed, w.narrow(f, fields, missing)...)
	}
	return slices.DeleteFunc(narrowed, func(f Advised) bool { return w.IsMoot(f, fields) })
}

// narrow splits a suspicion about a long byte range into one for each number in the range, so that
// samples can refute each separately. The analysis may report a whole struct as combined with the
// clock although only one of its members is. narrow splits only if the range contains a configured
// Time field that explains the report.
func (w *Watched) narrow(f Advised, fields []schema.Field, suspects []Advised) (numbers []Advised) {
	explains := func(o schema.Field) bool { return o.Kind == schema.Time && Overlap(w, o, f.Field) }
	isRefutableTime := f.like == schema.Time && !f.firm
	spansMembers := func() bool { return w.Value.Layout.Known() && w.locate(f.Field).Bytes > 8 }
	if !isRefutableTime || !spansMembers() || !slices.ContainsFunc(fields, explains) {
		return []Advised{f}
	}
	for _, of := range words("value", w.Value) {
		number := f
		number.Name = of.name
		covers := func(o schema.Field) bool { return Overlap(w, o, number.Field) }
		asks := func(o Advised) bool { return o.Name != f.Name && covers(o.Field) }
		isSuspect := of.bytes >= 4 && covers(f.Field)
		if isSuspect && !slices.ContainsFunc(fields, covers) && !slices.ContainsFunc(suspects, asks) {
			numbers = append(numbers, number)
		}
	}
	return numbers
}

// OtherClock returns the name of a Time field that is over a month in the future in most elements,
// or "". That reveals a wrong unit: jiffies begin near 2³², so jiffies/256 that are read as seconds
// are half a year ahead.
func (w *Watched) OtherClock(fields []schema.Field) string {
	const month = 31 * 24 * time.Hour
	for _, f := range fields {
		m := w.locate(f)
		isAlwaysTime := f.Kind == schema.Time && f.When == nil
		if !isAlwaysTime || m.Bytes == 0 || len(w.elements) == 0 {
			continue
		}
		ticks := w.host.Monotonic(f.Unit)
		ahead := 0
		for _, e := range w.elements {
			if ticks != nil && schema.NumberOf(m.Bytes).Load(e.last()[m.At:][:m.Bytes]) > ticks(w.until+int64(month)) {
				ahead++
			}
		}
		if 2*ahead > len(w.elements) {
			return f.Name
		}
	}
	return ""
}

// Answers returns the lines for the option fields that would resolve a result of Compare, the
// likeliest first. Such a line replaces any configured line of the same name.
func Answers(f Advised) []string {
	return slices.Compact([]string{f.Name + ": " + f.String(), f.Name + ": " + cmp.Or(f.instead, string(schema.Same))})
}

// locate returns the bytes of a field, or none if the map cannot have it.
func (w *Watched) locate(f schema.Field) code.Member {
	p, _ := schema.Locate(f, w.Key, w.Value)
	return code.Member{Key: strings.HasPrefix(f.Name, "key"), At: p.At, Bytes: p.Bytes}
}

func partOf(m code.Member) string {
	if m.Key {
		return "key"
	}
	return "value"
}

// Overlap reports whether two fields have a byte in common.
func Overlap(w *Watched, a, b schema.Field) bool {
	m, o := w.locate(a), w.locate(b)
	return m.Key == o.Key && schema.Overlap(m.At, m.Bytes, o.At, o.Bytes)
}

// outside trims from both ends of m the bytes that any of the others covers.
func outside(m code.Member, others []code.Member) code.Member {
	taken := func(at int) bool {
		return slices.ContainsFunc(others, func(o code.Member) bool { return o.Key == m.Key && schema.Overlap(at, 1, o.At, o.Bytes) })
	}
	for m.Bytes > 0 && taken(m.At) {
		m.At++
		m.Bytes--
	}
	for m.Bytes > 0 && taken(m.At+m.Bytes-1) {
		m.Bytes--
	}
	return m
}

// suspect returns an Advised that proposes a kind for some bytes. It has the name of the struct
// member that starts with those bytes and contains them, or else their byte range.
func (w *Watched) suspect(m code.Member, kind schema.Kind, reason string) Advised {
	f := Advised{Field: schema.Field{Name: m.String(), Kind: kind}, Reason: reason}
	for _, p := range w.parts() {
		for _, of := range words(p.name, p.Type) {
			beginsWithBytes := of.inKey() == m.Key && of.at == m.At && of.bytes >= m.Bytes
			if p.Layout.Known() && beginsWithBytes && !of.shared {
				f.Name = of.name
				f.Bytes = byteRange(p.name, of.at, of.bytes)
			}
		}
	}
	return f
}

// MemberName returns the name of the only struct member that has exactly the bytes of f, or else
// their byte range. Unlike the function words, it includes addresses and ports.
func MemberName(w *Watched, f schema.Field) string {
	m := w.locate(f)
	for _, p := range w.parts() {
		if p.Layout.Kind != layout.Struct || (p.name == "key") != m.Key {
			continue
		}
		found := slices.DeleteFunc(leaves(p.name, p.Type, false), func(l leaf) bool { return !schema.Overlap(l.at, l.bytes, m.At, m.Bytes) })
		if len(found) == 1 && found[0].at == m.At && found[0].bytes == m.Bytes {
			return found[0].name
		}
	}
	return m.String()
}

// doubt reports whether the code contradicts a configured field, and returns the alternative with
// the reason.
func (w *Watched) doubt(f schema.Field) (_ Advised, is bool) {
	m := w.locate(f)
	t := w.evidence(rawWord("value", m.At, m.Bytes))
	other := Advised{Field: schema.Field{Name: f.Name, Kind: schema.Same}}
	if f.Kind == schema.Time && f.When == nil && len(t.clock) == 1 {
		unit, known := unitOf(t.clock[0])
		other.Kind = schema.Time
		other.Unit = unit
		other.Reason = "programs store the clock there in another unit"
		other.firm = true
		other.configured = f.String()
		return other, known && unit != strings.TrimSuffix(strings.TrimPrefix(f.Unit, "ns"), "/1")
	}
	if f.Kind != schema.Local || f.Confirmed || f.References {
		return other, false
	}
	does := func(what ...code.Doing) bool {
		return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
			return touchesValue(u, m.At, m.Bytes) && slices.Contains(what, u.Does)
		})
	}
	changesLater := t.resets || t.counts
	switch copied := f.Initial && !changesLater && w.programsFill(m); {
	// If a local field is written only at the insert, and is copied to other hosts then (Initial),
	// all hosts have the same value.
	case copied, f.Bits != "", does(code.GoesRound, code.GoesBetween): // Flags and port counters are rightly local.
	case t.sent:
		other.Reason = "a field is local, and goes into packets"
	case does(code.MakesKeys):
		other.Reason = "a field is local, and goes into keys"
	case t.reads && !t.counts:
		other.Reason = "a field is local, and programs decide by it"
	}
	other.firm = other.Reason != "" || t.hidesClock(rawWord("value", m.At, m.Bytes))
	switch {
	case does(code.ComparesClock, code.MayBeTime, code.MayBeMoment), does(code.StoresClock, code.StoresEnd) && t.reads:
		other.like = schema.Time
		other.Reason = "a field is local, and programs decide by it as by a time"
	case does(code.IsInterface):
		other.like = schema.Interface
		other.Reason = "a field is local, and programs use it as the index of an interface"
	}
	f.Confirmed = true
	other.instead = f.String()
	// An array, or a field that is local initial, usually holds what each host's loader has
	// written. So the first answer keeps the field local: if the bytes were shared, a standby's
	// values would replace the active host's.
	if other.Reason != "" && (f.Initial || w.Key.Layout.Kind == layout.Bytes) {
		other.Field = f
		other.Reason += " (if all hosts must have the same value there, remove the field)"
	}
	return other, other.Reason != ""
}

// programsFill reports whether programs store something in each of these bytes that they read or
// send. A daemon writes the other bytes, and can edit them at any time.
func (w *Watched) programsFill(m code.Member) bool {
	for at := m.At; at < m.At+m.Bytes; at++ {
		used := false
		stored := false
		for _, u := range w.Uses {
			if !u.Key && schema.Overlap(at, 1, u.At, u.Bytes) {
				used = used || u.Does == code.Reads || u.Does == code.Sends
				stored = stored || (u.Does.Stores() && u.Does != code.StoresNever)
			}
		}
		if used && !stored {
			return false
		}
	}
	return true
}

// suspectsByCode returns the bytes that the programs' code shows to be host-specific, or that the
// analysis cannot explain.
func (w *Watched) suspectsByCode() (all []Advised) {
	uses := slices.Clone(w.Uses)
	// A whole number comes before its parts.
	slices.SortStableFunc(uses, func(a, b code.Use) int { return cmp.Compare(min(b.Bytes, 8), min(a.Bytes, 8)) })
	for _, u := range uses {
		var f Advised
		of := rawWord(partOf(u.Member), u.At, u.Bytes)
		t := w.evidence(of)
		switch unit, known := unitOf(u.Unit); {
		case !u.Key && w.isPadding(u.Member):
			continue
		case isClock(u) && known:
			f = w.suspect(u.Member, schema.Time, "programs store this host's monotonic clock there, or compare it with that clock")
			f.Unit = unit
			f.firm = t.hidesClock(of)
		case isClock(u), mayBeClock(u):
			f = w.suspect(u.Member, schema.Same, "programs combine these bytes with this host's monotonic clock, so they may hold a timestamp")
			f.like = schema.Time
			f.firm = t.hidesClock(of)
			f.instead = "local confirmed"
			f.weak = u.Key && !isClock(u)
			if u.Bytes == 8 && !isClock(u) && !u.Key && u.Does != code.StoresScaledClock {
				f.Kind = schema.Time
				f.Unit = unit
				f.instead = ""
			}
		case isIndex(u):
			f = w.suspect(u.Member, schema.Interface, "programs store the index of an interface there, or use it as one")
			f.Sure = u.Bytes == 4 && !t.others
			if t.others {
				f.like = schema.Interface
			}
		case u.Does == code.StoresUnknown:
			f = w.suspect(u.Member, schema.Same, "programs store something there that may be of this host, and the analysis cannot tell what")
		case u.Does == code.Escapes:
			f = w.suspect(u.Member, schema.Same, "programs pass it to the kernel, and the analysis cannot tell as what")
			f.like = schema.Interface
			if u.Bytes <= 4 && u.Bytes > 1 {
				f.Kind = schema.Interface
			}
		case u.Does == code.Adds && !u.Key && t.sent:
			f = w.suspect(u.Member, schema.Same, "programs increment a number and put it into packets, so another host's copy can lag")
			f.firm = true
			f.instead = "local confirmed"
			if slices.ContainsFunc(uses, func(o code.Use) bool { return o.Does == code.GoesBetween && o.At == u.At }) {
				f.Reason = "programs use it as a port counter, which the option free needs to be local initial"
				f.instead = "local initial"
				f.Kind = schema.Local
				f.Initial = true
			}
		default:
			continue
		}
		if u.Key || !w.mayBeLocal(u.Member) {
			f.instead = ""
		}
		all = append(all, f)
	}
	return all
}

// isPadding reports whether bytes of the value are between the members of its struct, and no
// program reads them.
func (w *Watched) isPadding(m code.Member) bool {
	covers := func(f layout.Field) bool {
		return schema.Overlap(f.Offset/8, f.Layout.Bytes+min(f.Offset%8, 1), m.At, m.Bytes)
	}
	t := w.evidence(rawWord("value", m.At, m.Bytes))
	isBetweenMembers := w.Value.Layout.Kind == layout.Struct && !slices.ContainsFunc(w.Value.Layout.Fields, covers)
	return isBetweenMembers && !t.reads && !t.sent
}

// suspectsBySamples returns the bytes that look like a time, an interface or a hardware address of
// this host.
func (w *Watched) suspectsBySamples() (all []Advised) {
	if w.host == nil {
		return nil
	}
	for _, p := range w.parts() {
		all = append(all, w.ownAddresses(p)...)
		for _, of := range words(p.name, p.Type) {
			if of.number.Kind != layout.Int || of.bytes < 2 || w.isSeveralNumbers(p.Type, of) {
				continue
			}
			t := w.evidence(of)
			series := w.series(of, nil)
			found, _ := w.infer(of, series, !p.Layout.Known())
			switch {
			case t.isPortable(of):
			case found != nil && (found.Kind == schema.Time || found.Kind == schema.Interface):
				found.Sure = false
				all = append(all, *found)
			case !t.written && !t.sent:
				all = append(all, w.resembles(of, t.reads)...)
			}
		}
	}
	return all
}

// isPortable reports whether the code shows that a number means the same on all hosts, whatever it
// looks like.
func (t codeUse) isPortable(of word) bool { return t.duration || of.inKey() && t.written }

// Refutes reports whether the programs' code contradicts a field that only the sampled values
// suggest. For example, a small number that programs increment is no interface index. A real index
// is not lost that way, because suspectsByCode finds the indexes that programs store or use.
func (w *Watched) Refutes(f schema.Field) bool {
	m := w.locate(f)
	of := rawWord(partOf(m), m.At, m.Bytes)
	t := w.evidence(of)
	isPacketData := t.others && t.sent
	isAddress := m.Bytes == 4 && isPacketData && !namesInterface(f.Name) // Some IPv4 addresses look like a time in milliseconds.
	isIndexByValuesOnly := f.Kind == schema.Interface && !namesInterface(f.Name)
	isWritten := t.others || t.counts
	isConsumed := t.reads || t.sent
	isFalseIndex := isIndexByValuesOnly && (isWritten || isConsumed)
	return t.isPortable(of) || isAddress || isFalseIndex
}

// resembles guesses the kind of a number that only user space writes. The parameter "read" is true
// if programs read the number. In that case, small values alone do not suggest an interface index,
// because the code would show such a use.
func (w *Watched) resembles(of word, read bool) []Advised {
	as := func(kind schema.Kind, unit, reason string) []Advised {
		return []Advised{{Field: schema.Field{Name: of.name, Kind: kind, Unit: unit}, Reason: reason}}
	}
	valuesDecide := of.bytes == 4 && !read && !of.inKey()
	if namesInterface(of.name) || (valuesDecide && (column{w, of}).asInterface().Support == Agreed) {
		found := as(schema.Interface, "", "it looks like the index of an interface")
		found[0].small = !namesInterface(of.name)
		return found
	}
	if of.bytes < 4 {
		return nil
	}
	o := (column{w, of}).asTime("")
	hasSecondHint := func() bool {
		return o.Unit != "" || of.number.Type != "" || w.near(slices.Max((column{w, of}).latest()))
	}
	near := o.Support == Agreed || (o.Support == Plausible && hasSecondHint())
	switch named := NamesTime(of.name); {
	case near && !named:
		return as(schema.Time, o.Unit, "it is "+nearClock)
	case near:
		return as(schema.Time, o.Unit, namedAndNear)
	case named && len(w.Uses) > 0:
		// The name alone suggests a time. That matters only if the code was read, because otherwise
		// all bytes are in question anyway.
		return as(schema.Time, "", onlyNamed)
	}
	return nil
}

const onlyNamed = "its name says that it is a time"

// LacksUnit reports whether only its name suggests that a number is a time, and it is too short for
// nanoseconds. Its kind is then Same, because no unit is known.
func LacksUnit(f Advised) bool { return f.Kind == schema.Same && f.Reason == onlyNamed }

// OnlySmall reports whether the only evidence for an Interface field is that its values are indexes
// of this host. Most hosts have the indexes 1 to 3, and most lists have such numbers.
func OnlySmall(f Advised) bool { return f.small }

// ownAddresses returns a field for each place where elements contain a hardware address of this host.
func (w *Watched) ownAddresses(p part) (all []Advised) {
	names := make(map[int]string) // names maps the offset of an address to the name of its interface.
	for key, e := range w.elements {
		in := e.last()
		if p.name == "key" {
			in = []byte(key)
		}
		for address, name := range w.host.HardwareAddresses {
			if at := bytes.Index(in, []byte(address)); at >= 0 {
				names[at] = max(names[at], name)
			}
		}
	}
	for _, at := range slices.Sorted(maps.Keys(names)) {
		all = append(all, w.suspect(code.Member{Key: p.name == "key", At: at, Bytes: hardwareAddressBytes}, schema.HardwareAddress,
			fmt.Sprintf("it has the hardware address of %s on this host", names[at])))
		all[len(all)-1].firm = true
	}
	return all
}

const hardwareAddressBytes = 6
