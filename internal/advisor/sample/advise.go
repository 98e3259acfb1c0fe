package sample

import (
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Advice says which fields a map needs.
type Advice struct {
	Fields []Advised
	Doubts []string // Doubts are open questions. Each is a sentence that begins with the name of the bytes.
	// HostKeys is true if the keys contain timestamps of this host, so no other host can use the
	// elements.
	HostKeys bool
}

// HasKind reports whether any advised field has this kind.
func (a Advice) HasKind(kind schema.Kind) bool {
	return slices.ContainsFunc(a.Fields, func(f Advised) bool { return f.Kind == kind })
}

// Advised is a recommended field, with the reason for the recommendation.
type Advised struct {
	schema.Field
	Reason  string
	Bytes   string // Bytes is the byte range of a field that has a BTF name, such as value[8:16].
	Sure    bool   // Sure is false if the field is only likely, so the user must check the program's source.
	ahead   bool   // ahead is true if the number looks like a time, but was never seen to be set to the current time.
	present bool   // present is true if updates set the number to the current time.
	// instead is the second answer that the user is offered for these bytes, such as "local confirmed".
	// If it is empty, the second answer is "same", which declares the bytes equal on all hosts.
	instead string
	small   bool // See OnlySmall.

	// The following fields tell Weigh how to test suspect bytes, which may be host-specific,
	// against their sampled values.
	like schema.Kind // like is the kind to test the values against, if the code only hints at one.
	firm bool        // firm means that no values can refute the suspicion.
	// weak means that the suspicion stands only if the values clearly fit the kind.
	weak bool
	// configured is the declared kind and unit of a Time field, as text, if the code suggests
	// another unit.
	configured string
}

// FewElements is the number of elements below which a common pattern may be chance.
const FewElements = 3

// Advise infers the kind of every number in the key and the value. Numbers that are the same on all
// hosts get no advice. A wrong time or interface field does harm, so several elements must support
// a field and none may contradict it.
func (w *Watched) Advise() Advice {
	a := w.adviseNumbers()
	if w.host == nil {
		return a
	}
	limit := w.findLimit(w.timesOf(a), w.covered(a.Fields), w.declared(nil))
	// Only Judge knows enough about the map to make the timestamps of a token bucket local.
	limit.Sure = limit.Sure && limit.Purpose == Windows
	limit.revise(w, &a)
	return a
}

// AdviseReplicated returns the fields of Advise for a map that other hosts write, too. Their
// timestamps arrive late, and so rise like a counter instead of following the clock.
func AdviseReplicated(w *Watched) []Advised {
	fields := w.Advise().Fields
	for i, f := range fields {
		if f.Kind != schema.Local {
			continue
		}
		name := f.Name
		of := w.wordAt(f.Name)
		if at := of.at &^ 7; !w.Value.Layout.Known() && at+8 <= w.Value.Bytes { // Only one half may rise steadily.
			of = rawWord("value", at, 8)
			name = of.name
		}
		o := column{w, of}.asTime("")
		if of.bytes == 8 && o.Support == Agreed && o.Unit == "" {
			fields[i] = Advised{Field: schema.Field{Name: name, Kind: schema.Time}, Reason: "it rises, and is " + nearClock}
		}
	}
	return slices.CompactFunc(fields, func(a, b Advised) bool { return a.Name == b.Name })
}

// adviseNumbers is Advise for each number on its own.
func (w *Watched) adviseNumbers() (a Advice) {
	if w.host == nil || len(w.elements) == 0 && len(w.Uses) == 0 {
		return a
	}
	var silent []string // silent names the struct members that were always 0.
	for _, p := range w.parts() {
		if !p.Layout.Known() && p.Bytes > MostJudged {
			a.Doubts = append(a.Doubts, fmt.Sprintf("%s[%d:%d]: not classified, because the types are not known", p.name, MostJudged, p.Bytes))
		}
		taken := make([]bool, p.Bytes)
		take := func(of word) { copy(taken[of.at:], slices.Repeat([]bool{true}, of.bytes)) }
		for _, own := range w.ownAddresses(p) {
			if at := w.locate(own.Field); Fits(w, append(slices.Clone(a.Fields), own)...) {
				own.Sure = true
				a.Fields = append(a.Fields, own)
				take(word{at: at.At, bytes: at.Bytes})
			}
		}
		all := words(p.name, p.Type)
		for _, of := range all {
			if slices.Contains(taken[of.at:][:of.bytes], true) || w.isSeveralNumbers(p.Type, of) {
				continue
			}
			var found *Advised
			var question string
			if of.shared && p.name == "value" {
				found, question = w.inferVariant(of, all)
			}
			if found == nil && question == "" {
				found, question = w.infer(of, w.series(of, nil), !p.Layout.Known())
			}
			if !of.shared {
				found, question = w.weighCode(of, found, question)
			}
			if found != nil && OnlyNearClock(*found) {
				found = nil
				question = "is " + nearClock + ", but was not seen to move with it, so it is copied as it is. If it is a timestamp and no identifier, make it a time"
			}
			if found == nil && question == "" {
				if !p.Layout.Known() && w.evidence(of).ends {
					// The word is one number, such as the wall time, so its halves are skipped.
					take(of)
				}
				isWideMember := of.number.Kind == layout.Int && of.bytes >= 4 && p.Layout.Known()
				if isWideMember && w.isZero(of) {
					silent = append(silent, of.name)
				}
				continue
			}
			take(of)
			if found != nil && p.Layout.Known() {
				found.Bytes = byteRange(p.name, of.at, of.bytes)
			}
			switch {
			case question != "":
				a.Doubts = append(a.Doubts, of.name+" "+question)
			case p.name == "value" || found.Kind == schema.Interface:
				a.Fields = append(a.Fields, *found)
			case found.Kind == schema.Time:
				a.HostKeys = true
				a.Doubts = append(a.Doubts, of.name+" is a time of this host's monotonic clock, in the key: no other host can use these elements, so do not replicate the map")
			}
		}
	}
	// Numbers that were always 0 get a question only if the programs' code is unknown. Otherwise
	// Suspects judges them by the code.
	if len(silent) > 0 && len(w.elements) > 0 && len(w.Uses) == 0 {
		a.Doubts = append(a.Doubts, strings.Join(silent, ", ")+": always 0 during this run, so the meaning is unknown. Add a field if your program stores a timestamp, an interface index or a counter there. Otherwise do nothing")
	}
	return a
}

// isZero reports whether a number was 0 in all elements.
func (w *Watched) isZero(of word) bool {
	return !slices.ContainsFunc(w.series(of, nil), func(numbers []timedNumber) bool { return len(numbers) > 1 || numbers[0].n != 0 })
}

// infer infers the kind of a number from its samples alone. It returns neither a field nor a
// question if the number seems to be the same on every host. guessed means that the map has no BTF,
// so the bytes may be parts of several numbers.
func (w *Watched) infer(of word, all [][]timedNumber, guessed bool) (_ *Advised, question string) {
	if of.number.Kind != layout.Int || of.bytes < 2 {
		return nil, ""
	}
	identity := w.isIdentity(of, all)
	// long means that some value needs 8 bytes, and whole that the bytes form one number.
	long := false
	whole := !guessed || of.bytes < 8
	for _, numbers := range all {
		for _, n := range numbers {
			long = long || n.n>>32 != 0
			whole = whole || n.n>>32 != numbers[0].n>>32
		}
	}
	if (whole || long) && !identity {
		if found, question := w.inferTime(of, all, slack); found != nil || question != "" {
			return found, question
		}
	}
	if !whole || w.isWallTime(all, slack) {
		return nil, ""
	}
	if found, question := w.inferInterface(of, all, guessed); found != nil || question != "" {
		return found, question
	}
	if identity {
		return nil, ""
	}
	found := w.inferCounter(of, all)
	if found == nil || w.isWallTime(all, lateSlack) {
		return nil, ""
	}
	// A growing number can also be a clock that a slow program reads.
	if late, _ := w.inferTime(of, all, lateSlack); late != nil && !late.ahead {
		late.Sure = false
		late.Reason += ", up to a second late"
		return late, ""
	}
	if guessed {
		w.widen(found, of)
	}
	return found, ""
}

// widen extends a 4-byte counter to 8 bytes if the upper half was 0 in all elements, as it is until
// the counter passes 4 GB. Without BTF, the two widths look alike.
func (w *Watched) widen(found *Advised, of word) {
	at := of.at &^ 7
	whole := rawWord("value", at, 8)
	if of.bytes != 4 || at+8 > w.Value.Bytes || w.inParts(whole) {
		return
	}
	for _, e := range w.elements {
		for _, r := range e.values {
			if whole.load(r.value) != of.load(r.value) {
				return
			}
		}
	}
	found.Name = whole.name
	if first, _, some := strings.Cut(found.Bits, "-"); some {
		found.Bits = first + "-63"
	}
	found.Reason += "; its upper half was always 0"
}

// namesInterface reports whether the name of a member says that it is an interface index:
// ifindex, out_if_idx or oif, but not notif_index.
func namesInterface(name string) bool {
	name = strings.ToLower(memberName(name))
	words := strings.Split(name, "_")
	for i, word := range words {
		switch word {
		case "if", "iif", "oif":
			if i+1 < len(words) && (strings.HasPrefix(words[i+1], "index") || strings.HasPrefix(words[i+1], "idx")) {
				return true
			}
		default:
			if !strings.HasPrefix(word, "notif") && (strings.Contains(word, "ifindex") || strings.Contains(word, "ifidx")) {
				return true
			}
		}
	}
	return name == "iif" || name == "oif"
}

// rareChance is the probability below which a match is too unlikely to be a coincidence.
const rareChance = 1e-3

// inferInterface decides whether a number is an interface index. All its nonzero values must be
// indexes of this host. Most hosts have interfaces 1, 2 and 3, and most programs have such numbers,
// so a fitting name or unusual indexes are also required. The result is sure only with both,
// because the name could also denote an index of another machine.
func (w *Watched) inferInterface(of word, all [][]timedNumber, guessed bool) (_ *Advised, question string) {
	elements := 0
	names := make(map[uint64]string)
	for _, numbers := range all {
		for _, n := range numbers {
			if n.n == 0 {
				continue
			}
			name, known := w.host.InterfaceName(n.n)
			if !known {
				return nil, ""
			}
			names[n.n] = name
		}
		if numbers[0].n != 0 {
			elements++
		}
	}
	if len(names) == 0 {
		return nil, ""
	}
	chance := 1.0
	indexes, _ := w.host.Interfaces.Indexes()
	for index := range names {
		below := 0
		for _, other := range indexes {
			if uint64(other) <= index {
				below++
			}
		}
		chance *= float64(below) / float64(index)
	}
	var shown []string
	for _, index := range slices.Sorted(maps.Keys(names)) {
		shown = append(shown, fmt.Sprintf("%d (%s)", index, names[index]))
	}
	values := strings.Join(shown[:min(len(shown), 4)], ", ")
	found := &Advised{Field: schema.Field{Name: of.name, Kind: schema.Interface}, Reason: "its values are interfaces of this host: " + values}
	onlyValuesKnown := guessed && len(w.Uses) == 0
	isSetEverywhere := elements == len(all) && elements >= FewElements
	switch named, rare := namesInterface(of.name), elements >= FewElements && chance < rareChance; {
	case named || rare:
		found.Sure = named && rare
		return found, ""
	case onlyValuesKnown && of.bytes == 4 && isSetEverywhere:
		return nil, "may be an interface index, or any small number: " + values + ". If your program stores one there, make it an interface"
	}
	return nil, ""
}

// inferCounter decides whether a number counts packets or bytes: it must never shrink, and must
// grow repeatedly in several elements, by more than a protocol state would. Widely spaced states
// are recognized by their few distinct values.
func (w *Watched) inferCounter(of word, all [][]timedNumber) *Advised {
	const maxState = 16
	if of.bytes < 4 {
		return nil
	}
	grown := 0
	distinct := make(map[uint64]bool)
	for _, numbers := range all {
		for i := 1; i < len(numbers); i++ {
			distinct[numbers[i].n] = true
			if numbers[i].n < numbers[i-1].n {
				return nil
			}
		}
		if last := len(numbers) - 1; last >= FewElements && numbers[last].n-numbers[0].n >= maxState {
			grown++
		}
	}
	if grown < FewElements || w.reads > maxState && len(distinct) < maxState {
		return nil
	}
	found := &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: likeCounter}
	if flags := steadyBits(all); flags > 0 {
		found.Bits = fmt.Sprintf("%d-%d", flags, 8*of.bytes-1)
		found.Reason += "; the bits below did not change, as flags"
	}
	return found
}

const likeCounter = "it grew repeatedly, like a counter of packets or bytes"

// steadyBits returns how many of the lowest bits never changed, or 0 if those bits were 0 in all
// elements. Some programs keep flags in the low bits of a counter.
func steadyBits(all [][]timedNumber) int {
	var changed, ever uint64
	for _, numbers := range all {
		for _, n := range numbers {
			changed |= n.n ^ numbers[0].n
			ever |= n.n
		}
	}
	steady := bits.TrailingZeros64(changed)
	if steady == 64 || ever&(1<<steady-1) == 0 {
		return 0
	}
	return steady
}

// inferVariant finds a union member that needs a field in some elements only, and the discriminator
// that selects those elements, which is one byte or an enum. It returns nil if all elements are alike.
func (w *Watched) inferVariant(of word, all []word) (_ *Advised, question string) {
	for _, by := range all {
		if by.number.Kind != layout.Enum && by.bytes != 1 || schema.Overlap(by.at, by.bytes, of.at, of.bytes) {
			continue
		}
		variant := func(e *element) uint64 { return by.load(e.last()) }
		sizes := make(map[uint64]int)
		for _, e := range w.elements {
			sizes[variant(e)]++
		}
		if len(sizes) < 2 || len(sizes) > maxVariants {
			continue
		}
		var found *Advised
		var with, without, unknown []uint64
		for _, v := range slices.Sorted(maps.Keys(sizes)) {
			is, _ := w.infer(of, w.series(of, func(e *element) bool { return variant(e) == v }), false)
			agrees := func(is *Advised) bool { return found == nil || (found.Kind == is.Kind && found.Unit == is.Unit) }
			switch {
			case is != nil && agrees(is):
				found = is
				with = append(with, v)
			case is == nil && sizes[v] >= 2*FewElements:
				without = append(without, v)
			default:
				unknown = append(unknown, v)
			}
		}
		member := strings.TrimPrefix(by.name, "value.")
		switch {
		case found == nil || len(without) == 0:
			continue
		case len(with) == 1:
			found.When = map[string]string{member: by.text(with[0])}
		case len(without) == 1 && len(unknown) == 0:
			found.When = map[string]string{member + "!": by.text(without[0])}
		default:
			question = fmt.Sprintf("looks like a field of kind %s in some elements only: look up in your program when it is one, and use when", found.Kind)
			continue
		}
		return found, ""
	}
	return nil, question
}

// maxVariants is the most distinct values that the discriminator of a union may have.
const maxVariants = 8

// SameOnAllCPUs reports whether all CPUs had the same value for each key of a per-CPU map, ignoring
// the advised fields.
func (w *Watched) SameOnAllCPUs(a Advice) bool {
	s, err := w.compile(a.Fields...)
	if err != nil {
		return false
	}
	first := make(map[string][]byte)
	for id, e := range w.elements {
		key, value := id[:w.Key.Bytes], e.last()
		if before, there := first[key]; !there {
			first[key] = value
		} else if !s.Value.Alike(before, value) {
			return false
		}
	}
	return true
}

// compile builds a schema from advised fields and the types of the map.
func (w *Watched) compile(advised ...Advised) (*schema.Schema, error) {
	var fields []schema.Field
	for _, f := range advised {
		fields = append(fields, f.Field)
	}
	return schema.Compile(fields, w.Key, w.Value)
}

// Fits reports whether a map can have these fields together.
func Fits(w *Watched, fields ...Advised) bool {
	_, err := w.compile(fields...)
	return err == nil
}
