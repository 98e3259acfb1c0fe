package sample

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// Pool is what was seen of a queue with free ports or the like: what was next in it, at some moments. Programs take
// that for a new element, so the two can be compared.
type Pool struct {
	Bytes int
	next  []front
	isSet bool // it is a map whose keys are ports, and next is what was taken out of it for good
}

// Of the ports that were taken out of a map, mostOfSet are enough to compare.
const mostOfSet = 64

// PoolOf returns what is known of a map whose keys are ports: these were free at one moment of the monotonic clock, and no
// longer at a later one.
func PoolOf(taken []string, free, gone time.Duration) *Pool {
	p := &Pool{isSet: true}
	slices.Sort(taken)
	for some := range slices.Chunk(taken, len(taken)/mostOfSet+1) {
		p.Bytes, p.next = len(some[0]), append(p.next, front{some[0], int64(free), int64(free), int64(gone)})
	}
	return p
}

// front was seen next in a queue for the first and the last time at these moments of the monotonic clock, and another
// one when it was gone (0: not yet).
type front struct {
	value             string
	first, last, gone int64
}

// See takes what is next in the queue, or nil if it is empty.
func (p *Pool) See(next []byte, at time.Duration) {
	if i := len(p.next) - 1; i >= 0 {
		if p.next[i].value == string(next) {
			p.next[i].last = int64(at)
			return
		}
		p.next[i].gone = int64(at)
	}
	p.next = append(p.next, front{value: string(next), first: int64(at), last: int64(at)})
}

// IsEmpty reports whether the queue was empty at some moment: one with work to do is so most of the time.
func (p *Pool) IsEmpty() bool {
	return slices.ContainsFunc(p.next, func(f front) bool { return f.value == "" })
}

// Moved reports whether something was taken out of the queue.
func (p *Pool) Moved() bool { return len(p.next) > 1 }

// Taken is what programs take out of a queue for new elements.
type Taken struct {
	Port string   // what of an element it is: a text for CompileReference
	At   string   // where it is in the elements of the queue; empty: it is all of them
	When []string // which elements have something of that queue, such as key.protocol=6; none: all
	// Unclear are other elements, which may have it or not.
	Unclear []string
	// Zeros are the bytes in the queue that no part of an element is in.
	Zeros []code.Member

	twice bool // other elements have each port in another place, such as those for the other direction
}

// Takes finds out what of its elements programs take out of a queue. Unless that is beyond doubt, is is false.
//
// Something that was next in the queue while the map had no element with it, and then has one, was free. So it is not
// reported by what programs put into the queue for each new element.
func (w *Watched) Takes(p *Pool) (t Taken, is bool) {
	if w.CPUs > 0 || p.IsEmpty() || w.InPart() || p.Bytes < 2 {
		return t, false
	}
	var gone []front
	for _, f := range p.next {
		if f.gone != 0 && (w.full == 0 || f.gone < w.full || p.isSet) {
			gone = append(gone, f)
		}
	}
	if len(gone) < leastHandedOut {
		return t, false
	}
	if p.isSet { // the others have given their ports back
		live := *w
		live.elements = maps.Clone(w.elements)
		maps.DeleteFunc(live.elements, func(_ string, e *element) bool { return e.gone })
		w = &live
	}
	raw := !w.Key.Layout.Known() || !w.Value.Layout.Known()
	sources := append(leaves("key", w.Key, raw), leaves("value", w.Value, raw)...)
	if binary.NativeEndian.Uint16([]byte{1, 0}) == 1 { // else both orders are the same
		for _, l := range slices.Clone(sources) {
			if function := map[int]string{2: "ntohs", 4: "ntohl"}[l.bytes]; function != "" {
				l.name, l.reversed = function+"("+l.name+")", true
				sources = append(sources, l)
			}
		}
	}
	for _, size := range []int{8, 4, 2} {
		if p.Bytes%size != 0 {
			continue
		}
		var pieces []leaf
		for at := 0; at < p.Bytes; at += size {
			pieces = append(pieces, leaf{name: "value", at: at, bytes: size})
		}
		port := w.portOf(gone, pieces, sources, raw)
		r, err := schema.CompileReference(port, w.Key, w.Value)
		if err != nil || r.Bytes() != p.Bytes {
			continue
		}
		t = Taken{Port: port}
		for _, fixed := range schema.FixedPlaces(r) {
			t.Zeros = append(t.Zeros, code.Member{At: fixed.At, Bytes: fixed.Bytes})
		}
		if took := w.taking(gone, r); took != nil {
			mirrors := w.mirrors(gone, took)
			t.twice = 2*len(mirrors) > len(took)
			if !t.twice {
				mirrors = nil
			}
			t.When, t.Unclear = w.tellApart(took, mirrors, r)
			return t, true
		}
	}
	return t, false
}

// TakesBeside is Takes for a queue that has something beside each port, such as how often it was used. Its elements must have
// four bytes, and the port is the half that differs most.
func (w *Watched) TakesBeside(p *Pool) (t Taken, is bool) {
	if p.Bytes != 4 || p.IsEmpty() || p.isSet {
		return t, false
	}
	halves, distinct := [2]Pool{{Bytes: 2}, {Bytes: 2}}, [2]map[string]bool{{}, {}}
	for i := range halves {
		for _, f := range p.next {
			f.value = f.value[2*i:][:2]
			halves[i].next, distinct[i][f.value] = append(halves[i].next, f), true
		}
	}
	i := 0
	if len(distinct[1]) > len(distinct[0]) {
		i = 1
	}
	t, is = w.Takes(&halves[i])
	t.At = code.Member{At: 2 * i, Bytes: 2}.String()
	return t, is && len(distinct[i]) >= leastHandedOut
}

// portOf returns the reference that is right for most elements that began when something was taken.
func (w *Watched) portOf(gone []front, pieces, sources []leaf, raw bool) string {
	by := byMembers
	if raw {
		by = byWords
	}
	pivot, most := 0, 0
	for i, p := range pieces {
		values := make(map[string]bool)
		for _, f := range gone {
			values[f.value[p.at:][:p.bytes]] = true
		}
		if len(values) > most {
			pivot, most = i, len(values)
		}
	}
	var pairs []led
	for _, key := range slices.Sorted(maps.Keys(w.elements)) {
		e := w.elements[key]
		for _, f := range gone {
			if f.tookFor(e) {
				pairs = append(pairs, led{key, string(e.values[0].value), f.value})
			}
		}
	}
	return join(choose(pieces, sources, pivot, pairs, by), raw)
}

// tookFor reports whether an element may have begun when f was taken: it was not there while f was free.
func (f *front) tookFor(e *element) bool {
	began := e.values[0]
	return began.from >= f.first && began.to >= f.last && began.from <= f.gone+int64(together)
}

// taking returns the elements that have what was taken, or nil if that may be chance. More than half of these elements must
// have begun while it was known to be free. Connections that end between two reads take something, too, and are never seen.
func (w *Watched) taking(gone []front, r *schema.Reference) map[*element]bool {
	has, took := make(map[string][]*element), make(map[*element]bool)
	for key, e := range w.elements {
		port := string(r.Append(nil, []byte(key), e.values[0].value))
		has[port] = append(has[port], e)
	}
	free, early, pairs := 0, 0, 0
	for _, f := range gone {
		for _, e := range w.elements {
			if f.tookFor(e) {
				pairs++
			}
		}
		found := false
		for _, e := range has[f.value] {
			if f.tookFor(e) {
				took[e], found = true, true
			}
		}
		switch {
		case found:
			free++
		case slices.ContainsFunc(has[f.value], func(e *element) bool { return e.values[0].to >= f.first }):
			early++
		}
	}
	const ports, beyondChance = 1 << 16, 100
	if free < leastHandedOut || free <= early || 10*(free+early) < 9*len(gone) && free*ports < beyondChance*pairs {
		return nil
	}
	return took
}

// mirrors returns the elements that began with one that took something, and have that in another place.
func (w *Watched) mirrors(gone []front, took map[*element]bool) map[*element]bool {
	all := make(map[*element]bool)
	for _, f := range gone {
		port := strings.Trim(f.value, "\x00")
		swapped := []byte(port)
		slices.Reverse(swapped)
		for key, e := range w.elements {
			has := key + string(e.values[0].value)
			if len(port) > 1 && !took[e] && f.tookFor(e) && (strings.Contains(has, port) || strings.Contains(has, string(swapped))) {
				all[e] = true
			}
		}
	}
	return all
}

// tellApart returns what elements that took something have in common, if others began at the same time that did not.
// The first condition leaves out the mirrors.
func (w *Watched) tellApart(took, mirrors map[*element]bool, port *schema.Reference) (when, unclear []string) {
	left := make(map[string]*element) // those that may have taken something
	for key, e := range w.elements {
		left[key] = e
	}
	members := slices.DeleteFunc(w.variants(), func(of word) bool { return w.isPartOf(of, port) }) // ports near each other come at the same time
	for _, of := range members {
		if condition, without := of.against(left, took, mirrors); condition != "" {
			when = append(when, condition)
			maps.DeleteFunc(left, func(key string, _ *element) bool { return without[key] != nil })
			break
		}
	}
	for {
		best, others := "", map[string]*element(nil)
		for _, of := range members {
			condition, without := of.condition(left, took)
			if len(without) > 0 && strings.HasPrefix(of.name, "key") && areProtocols(of.groups(left)) { // others may only follow from it
				best, others = condition, without
				break
			}
			if len(without) > len(others) {
				best, others = condition, without
			}
		}
		if len(others) == 0 {
			break
		}
		when = append(when, best)
		maps.DeleteFunc(left, func(key string, _ *element) bool { return others[key] != nil })
	}
	for _, of := range members {
		unclear = append(unclear, of.unclear(left, took)...)
	}
	return when, unclear
}

// isPartOf reports whether a reference takes the first byte of a member.
func (w *Watched) isPartOf(of word, r *schema.Reference) bool {
	key, value := make([]byte, w.Key.Bytes), make([]byte, w.Value.Bytes)
	without := string(r.Append(nil, key, value))
	if strings.HasPrefix(of.name, "key") {
		key[of.at] = 1
	} else {
		value[of.at] = 1
	}
	return string(r.Append(nil, key, value)) != without
}

// variants returns the members that can say of which kind an element is.
func (w *Watched) variants() []word {
	var members []word
	for _, part := range []struct {
		name string
		schema.Type
	}{{"key", w.Key}, {"value", w.Value}} {
		if part.Layout.Known() {
			members = append(members, words(part.name, part.Type)...)
			continue
		}
		for at := range min(part.Bytes, MostJudged) {
			members = append(members, word{name: fmt.Sprintf("%s[%d:%d]", part.name, at, at+1), at: at, bytes: 1, number: schema.NumberOf(1)})
		}
	}
	return slices.DeleteFunc(members, func(of word) bool { return of.shared || of.bytes != 1 && of.number.Kind != layout.Enum })
}

// groups returns the elements for each number that a member has in them; nil: that changes.
func (of *word) groups(elements map[string]*element) map[uint64]map[string]*element {
	all := make(map[uint64]map[string]*element)
	for key, e := range elements {
		bytes := []byte(key)
		if strings.HasPrefix(of.name, "value") {
			bytes = e.values[0].value
		}
		n := of.number.Load(bytes[of.at:][:of.bytes])
		for _, r := range e.values {
			if strings.HasPrefix(of.name, "value") && of.number.Load(r.value[of.at:][:of.bytes]) != n {
				return nil
			}
		}
		if all[n] == nil {
			if len(all) == mostVariants {
				return nil
			}
			all[n] = make(map[string]*element)
		}
		all[n][key] = e
	}
	return all
}

// began returns how many of the elements began while they were watched, and how many of these took something.
func began(elements map[string]*element, took map[*element]bool) (all, taking int) {
	for _, e := range elements {
		if e.values[0].from != 0 {
			all++
		}
		if took[e] {
			taking++
		}
	}
	return all, taking
}

// condition returns what a member is in all elements that took something, and those in which it is not. These are so
// many that it is no chance that none of them took something.
func (of *word) condition(left map[string]*element, took map[*element]bool) (text string, without map[string]*element) {
	groups := of.groups(left)
	all, taking := began(left, took)
	without = make(map[string]*element)
	var with []uint64
	for _, n := range slices.Sorted(maps.Keys(groups)) {
		group, here := began(groups[n], took)
		switch {
		case here > 0:
			with = append(with, n)
		case chanceOfNone(group, taking, all) < rareChance:
			maps.Copy(without, groups[n])
		}
	}
	if len(with) != 1 {
		return "", nil
	}
	return of.name + "=" + of.text(with[0]), without
}

// chanceOfNone returns the chance that none of a group is drawn if some of all are.
func chanceOfNone(group, drawn, all int) float64 {
	chance := 1.0
	for i := range drawn {
		chance *= float64(max(0, all-group-i)) / float64(max(1, all-i))
	}
	return chance
}

// against returns what a member is in all elements that took something and in hardly any mirror, and the elements in which it is not.
func (of *word) against(left map[string]*element, took, mirrors map[*element]bool) (text string, without map[string]*element) {
	for n, group := range of.groups(left) {
		_, taking := began(group, took)
		if _, mirrored := began(group, mirrors); taking == len(took) && 2*mirrored < len(mirrors) {
			without = maps.Clone(left)
			maps.DeleteFunc(without, func(key string, _ *element) bool { return group[key] != nil })
			return of.name + "=" + of.text(n), without
		}
	}
	return "", nil
}

// protocols are numbers of IP protocols that have connections. Each may have ports of its own.
var protocols = []uint64{1, 6, 17, 58, 132, 136}

func areProtocols(groups map[uint64]map[string]*element) bool {
	return !slices.ContainsFunc(slices.Collect(maps.Keys(groups)), func(n uint64) bool { return !slices.Contains(protocols, n) })
}

// unclear returns what a member is in elements of which none took anything, and which are too few to tell. It must be
// the protocol: other members differ between any two elements.
func (of *word) unclear(left map[string]*element, took map[*element]bool) (texts []string) {
	groups := of.groups(left)
	if !strings.HasPrefix(of.name, "key") || !areProtocols(groups) {
		return nil
	}
	for _, n := range slices.Sorted(maps.Keys(groups)) {
		if _, here := began(groups[n], took); here == 0 {
			texts = append(texts, of.name+"="+of.text(n))
		}
	}
	return texts
}

// Compare orders two answers for one queue: the better one of two maps comes first. How many conditions were found depends on
// the traffic, so that counts last.
func (t Taken) Compare(o Taken) int {
	rank := func(t Taken) []int {
		twice := 0
		if t.twice {
			twice = 1
		}
		return []int{twice, strings.Count(t.Port, "value"), len(t.Unclear), len(t.When)}
	}
	return slices.Compare(rank(t), rank(o))
}
