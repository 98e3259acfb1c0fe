package sample

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Pool has the samples of a free list, usually of ports: which port was at its front, and when.
// Programs allocate the front port for a new element, so the samples can be matched against new
// elements.
type Pool struct {
	Bytes int
	next  []front
	// isSet is true if the free list is a map whose keys are ports, and not a queue. The field next
	// then has the ports that were allocated during sampling and not released.
	isSet bool
}

// maxOfSet is how many of the ports that were allocated from a set are compared with new elements.
const maxOfSet = 64

// PoolOf returns the samples of a map whose keys are ports. The taken ports were free at the first
// of the two monotonic times, and allocated at the second.
func PoolOf(taken []string, from, to time.Duration) *Pool {
	p := &Pool{isSet: true}
	slices.Sort(taken)
	for some := range slices.Chunk(taken, len(taken)/maxOfSet+1) {
		p.Bytes = len(some[0])
		p.next = append(p.next, front{some[0], int64(from), int64(from), int64(to)})
	}
	return p
}

// front is a port that was seen at the front of a queue. first and last are when it was first and
// last seen there, and taken is when another port replaced it, or 0. All times are monotonic.
type front struct {
	value              string
	first, last, taken int64
}

// See records the item at the front of the queue. next is nil if the queue is empty.
func (p *Pool) See(next []byte, at time.Duration) {
	if i := len(p.next) - 1; i >= 0 {
		if p.next[i].value == string(next) {
			p.next[i].last = int64(at)
			return
		}
		p.next[i].taken = int64(at)
	}
	p.next = append(p.next, front{value: string(next), first: int64(at), last: int64(at)})
}

// IsEmpty reports whether the queue was ever empty, as a work queue is most of the time.
func (p *Pool) IsEmpty() bool {
	return slices.ContainsFunc(p.next, func(f front) bool { return f.value == "" })
}

// Moved reports whether something was taken out of the queue.
func (p *Pool) Moved() bool { return len(p.next) > 1 }

// Taken describes how new elements use the ports that programs allocate from a free list.
type Taken struct {
	Port string   // Port is the part of an element that holds the port, as a text for schema.CompileReference.
	At   string   // At is the byte range of the port in a queue item. It is empty if the port is the whole item.
	When []string // When selects the elements that use this queue, such as key.protocol=6. Without conditions, all elements do.
	// Unclear has conditions for other elements, of which too few were seen to tell whether they
	// use the queue.
	Unclear []string
	// Zeros are the bytes of a queue item that correspond to no part of an element.
	Zeros []code.Member

	twice bool // twice is true if other elements, such as those of the reverse direction, hold each port in another place.
}

// Takes finds the part of new elements that programs allocate from a free list. It returns false
// unless the match is certain.
//
// A port counts only if it was at the front of the queue before the map had an element with it. So
// a queue into which programs push a report of each new element is not mistaken for a free list.
func (w *Watched) Takes(p *Pool) (t Taken, is bool) {
	mayHavePorts := !p.IsEmpty() && p.Bytes >= 2
	if w.CPUs > 0 || w.InPart() || !mayHavePorts {
		return t, false
	}
	var taken []front
	for _, f := range p.next {
		wasWatching := w.full == 0 || f.taken < w.full
		if f.taken != 0 && (wasWatching || p.isSet) {
			taken = append(taken, f)
		}
	}
	if len(taken) < minAllocated {
		return t, false
	}
	if p.isSet { // Deleted elements have released their ports.
		live := *w
		live.elements = maps.Clone(w.elements)
		maps.DeleteFunc(live.elements, func(_ string, e *element) bool { return e.deleted })
		w = &live
	}
	raw := !w.Key.Layout.Known() || !w.Value.Layout.Known()
	sources := append(leaves("key", w.Key, raw), leaves("value", w.Value, raw)...)
	if binary.NativeEndian.Uint16([]byte{1, 0}) == 1 { // On a big-endian host, network order and host order are the same.
		for _, l := range slices.Clone(sources) {
			if function := map[int]string{2: "ntohs", 4: "ntohl"}[l.bytes]; function != "" {
				l.name = function + "(" + l.name + ")"
				l.reversed = true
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
		port := w.portOf(taken, pieces, sources, raw)
		r, err := schema.CompileReference(port, w.Key, w.Value)
		if err != nil || r.Bytes() != p.Bytes {
			continue
		}
		t = Taken{Port: port}
		for _, fixed := range r.FixedPlaces() {
			t.Zeros = append(t.Zeros, code.Member{At: fixed.At, Bytes: fixed.Bytes})
		}
		if took := w.taking(taken, r); took != nil {
			mirrors := w.mirrors(taken, took)
			t.twice = 2*len(mirrors) > len(took)
			if !t.twice {
				mirrors = nil
			}
			t.When, t.Unclear = w.distinguish(took, mirrors, r)
			return t, true
		}
	}
	return t, false
}

// TakesBeside is like Takes for a queue whose items have other data next to the port, such as a use
// count. The items must have four bytes, and the port is the half with more distinct values.
func (w *Watched) TakesBeside(p *Pool) (t Taken, is bool) {
	if p.Bytes != 4 || p.IsEmpty() || p.isSet {
		return t, false
	}
	halves := [2]Pool{{Bytes: 2}, {Bytes: 2}}
	distinct := [2]map[string]bool{{}, {}}
	for i := range halves {
		for _, f := range p.next {
			f.value = f.value[2*i:][:2]
			halves[i].next = append(halves[i].next, f)
			distinct[i][f.value] = true
		}
	}
	i := 0
	if len(distinct[1]) > len(distinct[0]) {
		i = 1
	}
	t, is = w.Takes(&halves[i])
	t.At = code.Member{At: 2 * i, Bytes: 2}.String()
	return t, is && len(distinct[i]) >= minAllocated
}

// portOf returns the reference that yields the allocated port for most of the elements that were
// inserted when a port was taken.
func (w *Watched) portOf(taken []front, pieces, sources []leaf, raw bool) string {
	by := byMembers
	if raw {
		by = byWords
	}
	pivot := 0
	most := 0
	for i, p := range pieces {
		values := make(map[string]bool)
		for _, f := range taken {
			values[f.value[p.at:][:p.bytes]] = true
		}
		if len(values) > most {
			pivot = i
			most = len(values)
		}
	}
	var pairs []pair
	for _, key := range slices.Sorted(maps.Keys(w.elements)) {
		e := w.elements[key]
		for _, f := range taken {
			if f.mayBeTakenFor(e) {
				pairs = append(pairs, pair{key, string(e.values[0].value), f.value})
			}
		}
	}
	return join(choose(pieces, sources, pivot, pairs, by), raw)
}

// mayBeTakenFor reports whether the port f may have been allocated for an element: the element was
// absent while f was free, and appeared when f was taken.
func (f *front) mayBeTakenFor(e *element) bool {
	began := e.values[0]
	return began.from >= f.first && began.to >= f.last && began.from <= f.taken+int64(readSkew)
}

// taking returns the elements that hold a port from the queue, or nil if the matches may be chance.
// More than half of them must have been inserted while the port was known to be free. Some ports
// match no element, because connections that end between two reads are never sampled.
func (w *Watched) taking(taken []front, r *schema.Reference) map[*element]bool {
	has := make(map[string][]*element)
	took := make(map[*element]bool)
	for key, e := range w.elements {
		port := string(r.Append(nil, []byte(key), e.values[0].value))
		has[port] = append(has[port], e)
	}
	free := 0
	early := 0
	pairs := 0
	for _, f := range taken {
		for _, e := range w.elements {
			if f.mayBeTakenFor(e) {
				pairs++
			}
		}
		found := false
		for _, e := range has[f.value] {
			if f.mayBeTakenFor(e) {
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
	mostPortsMatch := 10*(free+early) >= 9*len(taken)
	exceedsChance := free*ports >= beyondChance*pairs
	wereFree := free >= minAllocated && free > early
	if !wereFree || (!mostPortsMatch && !exceedsChance) {
		return nil
	}
	return took
}

// mirrors returns the elements that were inserted together with an element that took a port, and hold
// the same port in another place. They usually belong to the reverse direction of a connection.
func (w *Watched) mirrors(taken []front, took map[*element]bool) map[*element]bool {
	all := make(map[*element]bool)
	for _, f := range taken {
		port := strings.Trim(f.value, "\x00")
		swapped := []byte(port)
		slices.Reverse(swapped)
		for key, e := range w.elements {
			has := key + string(e.values[0].value)
			mayMirror := len(port) > 1 && !took[e] && f.mayBeTakenFor(e)
			if mayMirror && (strings.Contains(has, port) || strings.Contains(has, string(swapped))) {
				all[e] = true
			}
		}
	}
	return all
}

// distinguish returns conditions, such as key.protocol=6, that separate the elements that took a
// port from others that were inserted at the same time. The first condition excludes the mirrors,
// which hold the same port in another place, usually for the reverse direction of a connection.
func (w *Watched) distinguish(took, mirrors map[*element]bool, port *schema.Reference) (when, unclear []string) {
	left := maps.Clone(w.elements) // left has the elements that may have taken a port.

	// A byte of the port itself is no discriminator, because neighboring ports are allocated together.
	variants := slices.DeleteFunc(w.variants(), func(of word) bool { return w.isPartOf(of, port) })
	for _, of := range variants {
		if condition, without := of.against(left, took, mirrors); condition != "" {
			when = append(when, condition)
			maps.DeleteFunc(left, func(key string, _ *element) bool { return without[key] != nil })
			break
		}
	}
	for {
		best := ""
		var others map[string]*element
		for _, of := range variants {
			condition, without := of.condition(left, took)
			if len(without) > 0 && of.inKey() && areProtocols(of.groups(left)) {
				// The IP protocol is preferred, because other members may merely depend on it.
				best = condition
				others = without
				break
			}
			if len(without) > len(others) {
				best = condition
				others = without
			}
		}
		if len(others) == 0 {
			break
		}
		when = append(when, best)
		maps.DeleteFunc(left, func(key string, _ *element) bool { return others[key] != nil })
	}
	for _, of := range variants {
		unclear = append(unclear, of.unclear(left, took)...)
	}
	return when, unclear
}

// isPartOf reports whether the key that a reference builds includes the first byte of a word.
func (w *Watched) isPartOf(of word, r *schema.Reference) bool {
	key, value := make([]byte, w.Key.Bytes), make([]byte, w.Value.Bytes)
	without := string(r.Append(nil, key, value))
	if of.inKey() {
		key[of.at] = 1
	} else {
		value[of.at] = 1
	}
	return string(r.Append(nil, key, value)) != without
}

// variants returns the struct members that can distinguish kinds of elements: single bytes and enums.
func (w *Watched) variants() []word {
	var variants []word
	for _, part := range w.parts() {
		if part.Layout.Known() {
			variants = append(variants, words(part.name, part.Type)...)
			continue
		}
		for at := range min(part.Bytes, MostJudged) {
			variants = append(variants, rawWord(part.name, at, 1))
		}
	}
	return slices.DeleteFunc(variants, func(of word) bool { return of.shared || of.bytes != 1 && of.number.Kind != layout.Enum })
}

// groups groups the elements by the value of a struct member. It returns nil if the member changes,
// or has too many values.
func (of *word) groups(elements map[string]*element) map[uint64]map[string]*element {
	all := make(map[uint64]map[string]*element)
	for key, e := range elements {
		numbers := e.numbers(key, *of)
		if len(numbers) > 1 {
			return nil
		}
		n := numbers[0].n
		if all[n] == nil {
			if len(all) == maxVariants {
				return nil
			}
			all[n] = make(map[string]*element)
		}
		all[n][key] = e
	}
	return all
}

// countInserted returns how many of the elements were inserted while they were sampled, and how
// many took a port.
func countInserted(elements map[string]*element, took map[*element]bool) (all, taking int) {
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

// condition returns a condition such as key.protocol=6 if the member has one value in all elements
// that took a port. without has the elements with other values, if so many of them took no port
// that chance is ruled out.
func (of *word) condition(left map[string]*element, took map[*element]bool) (text string, without map[string]*element) {
	groups := of.groups(left)
	all, taking := countInserted(left, took)
	without = make(map[string]*element)
	var with []uint64
	for _, n := range slices.Sorted(maps.Keys(groups)) {
		group, here := countInserted(groups[n], took)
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

// chanceOfNone returns the probability that a random sample without replacement contains no element
// of a group. The arguments are the sizes of the group, the sample and the population.
func chanceOfNone(group, drawn, all int) float64 {
	chance := 1.0
	for i := range drawn {
		chance *= float64(max(0, all-group-i)) / float64(max(1, all-i))
	}
	return chance
}

// against returns a condition on the struct member that tells the two directions of a connection
// apart. It holds for all elements that took a port, and for less than half of the mirrors, which
// hold the same port in another place. The second result has the elements that fail the condition.
func (of *word) against(left map[string]*element, took, mirrors map[*element]bool) (text string, without map[string]*element) {
	for n, group := range of.groups(left) {
		_, taking := countInserted(group, took)
		if _, mirrored := countInserted(group, mirrors); taking == len(took) && 2*mirrored < len(mirrors) {
			without = maps.Clone(left)
			maps.DeleteFunc(without, func(key string, _ *element) bool { return group[key] != nil })
			return of.name + "=" + of.text(n), without
		}
	}
	return "", nil
}

// protocols are the numbers of the IP protocols that NATs track. Each protocol may have its own
// pool of ports.
var protocols = []uint64{1, 6, 17, 58, 132, 136}

func areProtocols(groups map[uint64]map[string]*element) bool {
	return !slices.ContainsFunc(slices.Collect(maps.Keys(groups)), func(n uint64) bool { return !slices.Contains(protocols, n) })
}

// unclear returns a condition for each IP protocol whose elements took no port, but were too few to
// decide. Other members are ignored, because they differ between any two elements.
func (of *word) unclear(left map[string]*element, took map[*element]bool) (texts []string) {
	groups := of.groups(left)
	if !of.inKey() || !areProtocols(groups) {
		return nil
	}
	for _, n := range slices.Sorted(maps.Keys(groups)) {
		if _, here := countInserted(groups[n], took); here == 0 {
			texts = append(texts, of.name+"="+of.text(n))
		}
	}
	return texts
}

// Compare ranks the results of two maps for the same free list, and is negative if t is the better
// match. The number of conditions depends on the traffic, so it counts last.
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
