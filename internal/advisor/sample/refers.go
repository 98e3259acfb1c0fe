package sample

import (
	"bytes"
	"encoding/hex"
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// leaf is a building block of another map's key: a byte range of a key or value, or constant bytes.
type leaf struct {
	name      string // name is the leaf's text in a schema.Reference, or "" for padding.
	at, bytes int
	value     bool   // value is true if the range lies in the value, not in the key.
	fixed     string // fixed has the constant bytes, if it is not empty.
	reversed  bool   // reversed is true if this map has the bytes in network order, and the other map in host order.
}

// rawLeaf returns a leaf that is named by its byte range, such as value[8:10].
func rawLeaf(part string, at, bytes int) leaf {
	return leaf{name: byteRange(part, at, bytes), at: at, bytes: bytes, value: part == "value"}
}

// follows reports whether the leaf comes directly after o in the same key or value.
func (l leaf) follows(o leaf) bool {
	isAdjacent := o.bytes > 0 && l.value == o.value && l.at == o.at+o.bytes
	return l.isPlainRange() && o.isPlainRange() && isAdjacent
}

// isPlainRange reports whether the leaf is bytes of a key or value, in their own order.
func (l leaf) isPlainRange() bool { return l.fixed == "" && !l.reversed }

// of returns the bytes of the leaf in an element.
func (l leaf) of(key, value string) string {
	switch {
	case l.fixed != "":
		return l.fixed
	case l.reversed:
		b := []byte(leaf{at: l.at, bytes: l.bytes, value: l.value}.of(key, value))
		slices.Reverse(b)
		return string(b)
	case l.value:
		return value[l.at:][:l.bytes]
	}
	return key[l.at:][:l.bytes]
}

// leaves returns the members of a type, in order. If raw is true, it returns 2-byte words instead,
// followed by any odd byte.
func leaves(part string, t schema.Type, raw bool) (all []leaf) {
	if raw {
		for at := 0; at < min(t.Bytes, MostJudged); at += 2 {
			all = append(all, rawLeaf(part, at, min(2, t.Bytes-at)))
		}
		return all
	}
	return appendLeaves(nil, part, t.Layout, 0, part == "value")
}

func appendLeaves(to []leaf, name string, l layout.Layout, at int, value bool) []leaf {
	if l.Kind != layout.Struct && l.Kind != layout.Union {
		if l.Kind == layout.Array && l.Element.Bytes > 4 { // Arrays of structs are skipped, but the array of an address is kept.
			return to
		}
		return append(to, leaf{name: name, at: at, bytes: l.Bytes, value: value})
	}
	for below, f := range members(name, l) {
		to = appendLeaves(to, below, f.Layout, at+f.Offset/8, value)
	}
	return to
}

// grain is the granularity at which keys and values are cut into leaves.
type grain uint8

const (
	byMembers  grain = iota
	byWords          // byWords cuts into 2-byte words, for maps without BTF.
	byBytes          // byBytes is like byWords, but splits one word into two bytes.
	byOddWords       // byOddWords is like byWords, but the key begins with a single byte.
	byNumbers        // byNumbers cuts members into at most 4 bytes, because a key may hold part of an address.
)

// sources returns the leaves of w that can be in the keys of other maps.
func (w *Watched) sources(by grain) (all []leaf) {
	if by != byBytes && by != byOddWords {
		return append(cut("value", w.Value, by), cut("key", w.Key, by)...)
	}
	all = w.sources(byWords)
	for _, p := range w.parts() {
		for at := range min(p.Bytes, MostJudged) {
			all = append(all, rawLeaf(p.name, at, 1))
			if at%2 == 1 && at+2 <= p.Bytes {
				all = append(all, rawLeaf(p.name, at, 2))
			}
		}
	}
	return all
}

// cut returns the leaves of a type, in their order.
func cut(part string, t schema.Type, by grain) (all []leaf) {
	if by == byOddWords && part == "key" && t.Bytes > 1 {
		all = []leaf{rawLeaf(part, 0, 1)}
		for at := 1; at < t.Bytes; at += 2 {
			all = append(all, rawLeaf(part, at, min(2, t.Bytes-at)))
		}
		return all
	}
	if by != byNumbers {
		return leaves(part, t, by != byMembers)
	}
	for _, l := range leaves(part, t, false) {
		size := l.bytes
		if size > 4 && size%4 == 0 {
			size = 4
		}
		for at := l.at; at < l.at+l.bytes; at += size {
			all = append(all, rawLeaf(part, at, size))
		}
	}
	return all
}

// pieces cuts the key of a map into leaves that cover it without gaps or overlaps.
func (w *Watched) pieces(by grain) (all []leaf) {
	end := 0
	pad := func(to int) {
		if to > end {
			all = append(all, leaf{at: end, bytes: to - end})
		}
	}
	for _, l := range cut("key", w.Key, by) {
		if l.at < end { // In a union, only the first member counts.
			continue
		}
		pad(l.at)
		all = append(all, l)
		end = l.at + l.bytes
	}
	pad(w.Key.Bytes)
	return all
}

const (
	maxReferring = 128 // maxReferring is how many elements a mapping is tested on.
	minKeyBytes  = 4   // Keys shorter than minKeyBytes match by chance.
)

// pair is an element, and a key of another map that it may refer to.
type pair struct{ key, value, to string }

// mapping is a rule that builds the key of another map from an element. For each piece of that key,
// parts says which bytes of the element, or which constant, the piece comes from.
type mapping struct {
	parts []leaf
	by    grain
}

// String returns a text for schema.CompileReference.
func (y mapping) String() string { return join(y.parts, y.by != byMembers) }

// to returns the key that an element refers to.
func (y mapping) to(key string, value []byte) string {
	var to strings.Builder
	for _, l := range y.parts {
		to.WriteString(l.of(key, string(value)))
	}
	return to.String()
}

// search holds the parameters of a search for a mapping from the elements of one map to the keys of
// another.
type search struct {
	other       *Watched
	here, there func(key []byte) bool // here and there look a key up in the two kernel maps.
	least       int                   // least is how many different keys a mapping must reach.
	reached     map[string]bool       // reached has the keys that earlier mappings lead to.
}

// RefersTo finds the parts of the elements of w that make up the keys of another map, as the
// connections of a NAT refer to its reverse table. here and there report whether the two maps have a
// key at present. RefersTo returns sorted texts for schema.CompileReference, each of which is right for
// nine in ten elements. There are several texts if a NAT binding has one element for each direction.
func (w *Watched) RefersTo(other *Watched, here, there func(key []byte) bool) (texts []string) {
	s := search{other, here, there, FewElements, make(map[string]bool)}
	var mappings []mapping
	for y, is := w.find(s); is; y, is = w.find(s) {
		mappings = append(mappings, y)
		for key, e := range w.elements {
			s.reached[y.to(key, e.last())] = true
		}
	}
	for _, y := range mappings {
		w.fixKind(y, mappings)
		texts = append(texts, y.String())
	}
	slices.Sort(texts)
	return texts
}

// fixKind corrects y if an element refers to several keys that differ in one byte, such as a NAT's
// keys for the two directions. The search may have matched that byte with something that was
// constant only by chance, such as a flag for who began the connection. So fixKind makes the byte a
// constant, unless y takes it from a struct member of the element's own key.
func (w *Watched) fixKind(y mapping, mappings []mapping) {
	only := func(y mapping, at int) (b byte, is bool) {
		for key, e := range w.elements {
			next := y.to(key, e.last())[at]
			if is && next != b {
				return 0, false
			}
			b = next
			is = true
		}
		return b, is
	}
	at := 0
	for i, l := range y.parts {
		b, is := only(y, at)
		isKeyMember := !l.value && (y.by == byMembers || y.by == byNumbers)
		isConstantByte := is && l.bytes == 1
		hasOtherByte := func(o mapping) bool {
			other, is := only(o, at)
			return is && other != b
		}
		if isConstantByte && !isKeyMember && slices.ContainsFunc(mappings, hasOtherByte) {
			y.parts[i] = fixedLeaf(string([]byte{b}))
		}
		at += l.bytes
	}
}

func fixedLeaf(bytes string) leaf {
	return leaf{name: "0x" + hex.EncodeToString([]byte(bytes)), bytes: len(bytes), fixed: bytes}
}

// find returns the first valid mapping, trying coarse grains first.
func (w *Watched) find(s search) (_ mapping, is bool) {
	if s.other.Key.Bytes < minKeyBytes || w.CPUs > 0 || s.other.CPUs > 0 {
		return mapping{}, false
	}
	grains := []grain{byMembers, byNumbers}
	if !w.Key.Layout.Known() || !w.Value.Layout.Known() || !s.other.Key.Layout.Known() {
		grains = []grain{byWords}
		if s.other.Key.Bytes > minKeyBytes { // Single bytes of a short key would match by chance.
			grains = append(grains, byBytes, byOddWords)
		}
	}
	for _, by := range grains {
		if parts := w.findBy(by, s); parts != nil {
			return mapping{parts, by}, true
		}
	}
	return mapping{}, false
}

func (w *Watched) findBy(by grain, s search) []leaf {
	other := s.other
	left := slices.DeleteFunc(slices.Sorted(maps.Keys(other.elements)), func(key string) bool { return s.reached[key] })
	pieces := other.pieces(by)
	sources := w.sources(by)
	if by == byNumbers {
		other.markConstant(pieces)
	}
	pivot, keys := 0, make(map[string][]string) // pivot is the piece with the most distinct values.
	for i, p := range pieces {
		values := make(map[string][]string)
		for _, key := range left {
			values[key[p.at:][:p.bytes]] = append(values[key[p.at:][:p.bytes]], key)
		}
		if len(values) > len(keys) {
			pivot = i
			keys = values
		}
	}
	if len(keys) < s.least {
		return nil
	}
	var elements, pairs []pair
	for _, key := range slices.Sorted(maps.Keys(w.elements)) {
		e := w.elements[key]
		if len(elements) == maxReferring || !s.here([]byte(key)) {
			continue
		}
		from := pair{key: key, value: string(e.last())}
		elements = append(elements, from)
		tried := make(map[string]bool)
		for _, l := range sources {
			if l.bytes != pieces[pivot].bytes {
				continue
			}
			for _, to := range keys[l.of(key, from.value)] {
				if !tried[to] && !(w == other && to == key) {
					pairs = append(pairs, pair{key, from.value, to})
				}
				tried[to] = true
			}
		}
	}
	if by != byBytes {
		if chosen := choose(pieces, sources, pivot, pairs, by); w.isValid(mapping{chosen, by}, s, elements) {
			return chosen
		}
		return nil
	}
	for i, p := range pieces {
		if i == pivot || p.bytes != 2 {
			continue
		}
		first, second := rawLeaf("key", p.at, 1), rawLeaf("key", p.at+1, 1)
		at := pivot
		if i < pivot {
			at++
		}
		chosen := choose(slices.Replace(slices.Clone(pieces), i, i+1, first, second), sources, at, slices.Clone(pairs), by)
		if w.isValid(mapping{chosen, by}, s, elements) {
			return chosen
		}
	}
	return nil
}

// isValid reports whether a mapping leads nine in ten elements to a key of the other map that no
// earlier mapping reached.
func (w *Watched) isValid(y mapping, s search, elements []pair) bool {
	r, err := schema.CompileReference(y.String(), w.Key, w.Value)
	if err != nil || r.Bytes() != s.other.Key.Bytes || !isPlausible(y.parts) {
		return false
	}
	right := 0
	referred := make(map[string]bool)
	for _, from := range elements {
		to := r.Append(nil, []byte(from.key), []byte(from.value))
		// A small number, such as an index, matches by chance.
		small := len(to) == 4 && (bytes.HasPrefix(to, []byte{0, 0}) || bytes.HasSuffix(to, []byte{0, 0}))
		isOwnKey := w == s.other && string(to) == from.key
		isNewTarget := !isOwnKey && !s.reached[string(to)]
		if !small && isNewTarget && s.there(to) {
			right++
			referred[string(to)] = true
		}
	}
	isMostlyRight := len(referred) >= s.least && 10*right >= 9*len(elements)
	isOneToOne := len(referred) == right
	return isMostlyRight && !(isOneToOne && w.insertedApart(s.other, r))
}

// insertedApart reports whether programs insert the elements of both maps, and most elements that r
// pairs up were inserted at different times. A one-to-one mapping is then a coincidence, as when
// TCP and UDP count through the same ports.
func (w *Watched) insertedApart(other *Watched, r *schema.Reference) bool {
	if !Inserts(w.Uses) || !Inserts(other.Uses) {
		return false
	}
	inserted := 0
	apart := 0
	for key, e := range w.elements {
		to := other.elements[string(r.Append(nil, []byte(key), e.values[0].value))]
		if to == nil || e.values[0].from == 0 {
			continue
		}
		inserted++
		if a, b := e.values[0], to.values[0]; max(a.from, b.from) > min(a.to, b.to)+int64(soon) {
			apart++
		}
	}
	return apart >= FewElements && 2*apart > inserted
}

// markConstant notes which pieces are the same in all keys of w.
func (w *Watched) markConstant(pieces []leaf) {
	for i := range pieces {
		p := &pieces[i]
		same := make(map[string]bool)
		for key := range w.elements {
			same[key[p.at:][:p.bytes]] = true
		}
		if len(same) == 1 {
			p.fixed = slices.Collect(maps.Keys(same))[0]
		}
	}
}

// isPlausible reports whether the constant bytes of a reference can be explained: a single byte is
// a discriminator, and 12 bytes are the prefix of an IPv6 address that ends in an IPv4 address (RFC
// 6052). Other bytes may have been constant only in the sampled traffic.
func isPlausible(chosen []leaf) bool {
	for i, l := range chosen {
		if l.bytes == 1 || strings.Trim(l.fixed, "\x00") == "" {
			continue
		}
		behind := l.bytes // behind counts the constant bytes up to the IPv4 address.
		for _, next := range chosen[i+1:] {
			if next.fixed == "" {
				if next.bytes != 4 {
					return false
				}
				break
			}
			behind += next.bytes
		}
		if l.bytes != 4 || behind != 12 {
			return false
		}
	}
	return true
}

// choose picks, for each piece of the other map's key, the bytes of an element that the piece comes
// from. It begins with the piece at the index pivot, which has the most distinct values. For each
// piece it takes the source that is right for the most pairs of an element and a key, and continues
// with only those pairs.
func choose(pieces, sources []leaf, pivot int, pairs []pair, by grain) []leaf {
	chosen := make([]leaf, len(pieces))
	order := []int{pivot}
	for i := range pieces {
		if i != pivot {
			order = append(order, i)
		}
	}
	for _, i := range order {
		if len(pairs) == 0 {
			return nil
		}
		p := pieces[i]
		is := func(s leaf, of pair) bool { return s.of(of.key, of.value) == of.to[p.at:][:p.bytes] }
		// Zeros are always tried as a constant source. Other constants are less likely, because
		// they may have been constant only in the sampled traffic.
		zeros := string(make([]byte, p.bytes))
		most := 0
		best := 0
		constants := []leaf{fixedLeaf(zeros)}
		if p.bytes == 1 && i != pivot { // A single byte can be a constant discriminator.
			p.fixed = commonest(pairs, p.at)
		}
		if p.fixed != "" && p.fixed != zeros {
			constants = append(constants, fixedLeaf(p.fixed))
		}
		for _, s := range append(slices.Clone(sources), constants...) {
			if s.bytes != p.bytes || p.name == "" && s.fixed == "" {
				continue
			}
			right := 0
			rank := 2
			for j := 0; j < len(pairs) && right+len(pairs)-j >= most; j++ { // The loop stops once this source cannot win.
				if is(s, pairs[j]) {
					right++
				}
			}
			switch { // Among equally good sources, the most plausible wins.
			case s.fixed != "" && s.fixed != zeros:
				rank = 1
			case s.fixed != "" && by != byMembers && by != byNumbers:
				rank = 5
			case s.fixed != "":
				rank = 3
			case by != byMembers && i > 0 && s.follows(chosen[i-1]), by == byMembers && memberName(s.name) == memberName(p.name):
				rank = 4
			}
			if right > most || right == most && rank > best {
				chosen[i] = s
				most = right
				best = rank
			}
		}
		pairs = slices.DeleteFunc(pairs, func(of pair) bool { return !is(chosen[i], of) })
	}
	return chosen
}

// commonest returns the most frequent byte at an offset in the keys of the other map.
func commonest(pairs []pair, at int) string {
	var count [256]int
	for _, of := range pairs {
		count[of.to[at]]++
	}
	return string([]byte{byte(slices.Index(count[:], slices.Max(count[:])))})
}

// join returns the text of a reference. It merges adjacent ranges: value[8:10] and value[10:12]
// become value[8:12].
func join(parts []leaf, raw bool) string {
	var names []string
	var before leaf
	for _, l := range parts {
		last := len(names) - 1
		switch {
		case last >= 0 && l.fixed != "" && before.fixed != "":
			names[last] += l.name[len("0x"):]
		case raw && l.follows(before):
			l.at = before.at
			l.bytes = before.bytes + l.bytes
			names[last] = byteRange(l.name[:strings.IndexByte(l.name, '[')], l.at, l.bytes)
		default:
			names = append(names, l.name)
		}
		before = l
	}
	return strings.Join(names, "+")
}
