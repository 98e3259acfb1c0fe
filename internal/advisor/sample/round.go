package sample

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Round is a port counter: a number that says which port is next, and wraps from the last port to
// the first. Each subscriber of a NAT can have one.
type Round struct {
	// Port is the part of the other map's elements that holds the port; see
	// schema.CompileReference. It is empty if programs derive the port from the counter.
	Port string
	At   string // At names the counter, in the syntax of Field.Name.
	From string // From is the lowest port, as a field name or a number. It is empty if unknown.
	To   string // To is the highest port. It is empty if the counter never wraps.
	// Of is the part of the other map's elements that is the key of their counter. It is empty if
	// there is only one counter.
	Of string
}

// InKey reports whether the port is in the keys of the other map, as in a NAT's reverse table.
func (r Round) InKey() bool { return strings.Contains(r.Port, "key") }

// portBlock is the range of ports that one element allocates.
type portBlock struct{ low, high uint64 }

// GoesRound finds a port counter in each element of w, such as a NAT's subscriber, from which new
// elements of the other map get their ports. The functions "here" and "there" report whether w's
// map and the other map have a key at present. If w has too few elements to show the port range,
// From and To are empty.
func (w *Watched) GoesRound(other *Watched, here, there func(key []byte) bool) (round Round, is bool) {
	numbers := words("value", w.Value)
	// Without BTF, only 2-byte words are tried. That also finds a longer counter, whose lower half
	// holds the port.
	numbers = slices.DeleteFunc(numbers, func(of word) bool {
		hasPortWidth := of.bytes == 2 || (of.bytes > 2 && w.Value.Layout.Known())
		return of.shared || of.number.Kind != layout.Int || !hasPortWidth
	})
	growing := slices.DeleteFunc(slices.Clone(numbers), func(of word) bool {
		if !w.mayCountPorts(of) {
			return true
		}
		low, _ := w.bounds(of, numbers)
		return low == "" && len(w.elements) >= FewElements
	})
	if len(growing) == 0 {
		return Round{}, false
	}
	// One subscriber is enough, because the ports confirm the match.
	holder, is := other.find(search{other: w, here: there, there: here, least: 1})
	if !is {
		return Round{}, false
	}
	for _, next := range growing {
		if port := w.portOfNext(next, other, holder.to); port != "" && round.From == "" {
			round = Round{Port: port, At: next.name, Of: holder.String()}
			round.From, round.To = w.bounds(next, numbers)
		}
	}
	return round, round.Port != ""
}

// mayCountPorts reports whether a number never exceeded 65536, which is one past the last port, and
// grew in some element.
func (w *Watched) mayCountPorts(of word) (grew bool) {
	for _, numbers := range w.series(of, nil) {
		for _, n := range numbers {
			if n.n > 1<<16 {
				return false
			}
			grew = grew || n.n > numbers[0].n
		}
	}
	return grew
}

// nameOf returns the BTF name of a member of the value, or else its byte range.
func (w *Watched) nameOf(m code.Member) string {
	for _, of := range words("value", w.Value) {
		if of.at == m.At && of.bytes == m.Bytes {
			return of.name
		}
	}
	return m.String()
}

// Rounds returns the port counters that the code alone shows: programs increment them between two
// bounds that are stored in the same element. Round.Port and Round.Of stay empty, because the code
// does not show which elements get the ports.
func (w *Watched) Rounds() (all []Round) {
	for _, u := range w.Uses {
		if u.Does == code.GoesBetween {
			all = append(all, Round{At: w.nameOf(u.Member), From: w.nameOf(u.From), To: w.nameOf(u.To)})
		}
	}
	return all
}

// bounds returns the members that hold the first and the last port of a counter. If the code does
// not show them, the samples must: the members never change, the counter is always between them,
// and the ranges of two elements are equal or disjoint.
func (w *Watched) bounds(next word, numbers []word) (low, high string) {
	for _, u := range w.Uses {
		if u.Does == code.GoesBetween && u.At == next.at {
			return w.nameOf(u.From), w.nameOf(u.To)
		}
	}
	if len(w.elements) < FewElements {
		return "", ""
	}
	most, least := make(map[string]uint64), make(map[string]uint64) // These are the extremes of the counter in each element.
	for key, e := range w.elements {
		all := e.numbers(key, next)
		least[key], most[key] = all[0].n, all[0].n
		for _, n := range all {
			least[key], most[key] = min(least[key], n.n), max(most[key], n.n)
		}
	}
	blocks := make(map[string]portBlock)
	for _, of := range numbers {
		if of.at == next.at {
			continue
		}
		below := true
		above := true
		closer := 0
		nearer := 0
		for key, e := range w.elements {
			all := e.numbers(key, of)
			n := all[0].n
			mayBeFirstPort := len(all) == 1 && n > 0 && n <= least[key]
			below = below && mayBeFirstPort
			// The counter may be one past the last port before it wraps.
			mayBeLastPort := len(all) == 1 && n < 1<<16 && n+1 >= most[key]
			above = above && mayBeLastPort
			if n > blocks[key].low {
				closer++
			}
			if b := blocks[key]; b.high == 0 || n < b.high {
				nearer++
			}
		}
		switch {
		case below && 2*closer > len(w.elements):
			low = of.name
			for key, e := range w.elements {
				blocks[key] = portBlock{e.numbers(key, of)[0].n, blocks[key].high}
			}
		case above && 2*nearer > len(w.elements):
			high = of.name
			for key, e := range w.elements {
				blocks[key] = portBlock{blocks[key].low, e.numbers(key, of)[0].n}
			}
		}
	}
	all := slices.SortedFunc(maps.Values(blocks), func(a, b portBlock) int {
		return cmp.Or(cmp.Compare(a.low, b.low), cmp.Compare(a.high, b.high))
	})
	for i, b := range all {
		isRange := b.low != 0 && b.high > b.low
		overlapsPrevious := i > 0 && b != all[i-1] && b.low <= all[i-1].high
		if !isRange || overlapsPrevious {
			return "", ""
		}
	}
	return low, high
}

// ports returns the 2-byte ranges of an element that can hold a port, or the end of an address.
func (w *Watched) ports() (places []leaf) {
	if w.Key.Layout.Known() && w.Value.Layout.Known() {
		places = append(leaves("key", w.Key, false), leaves("value", w.Value, false)...)
	}
	places = append(append(places, leaves("key", w.Key, true)...), leaves("value", w.Value, true)...)
	return slices.DeleteFunc(places, func(p leaf) bool { return p.bytes != 2 || w.oftenChanges(p) })
}

// oftenChanges reports whether a part of the values changed in more than one of ten elements. Such
// a part is not a port, because a connection keeps its port.
func (w *Watched) oftenChanges(p leaf) bool {
	changed := 0
	for key, e := range w.elements {
		first := p.of(key, string(e.values[0].value))
		if p.value && slices.ContainsFunc(e.values, func(r reading) bool { return string(r.value[p.at:][:p.bytes]) != first }) {
			changed++
		}
	}
	return 10*changed > len(w.elements)
}

// portOfNext returns the part of the other map's new elements that equals the counter at the time
// of their insertion, or "". holder maps an element of the other map to the key of the element that
// has its counter.
func (w *Watched) portOfNext(next word, other *Watched, holder func(key string, value []byte) string) string {
	type port struct {
		holder string
		n      uint64
	}
	places := other.ports()
	// Each place has two sets of ports, for network and host byte order.
	inserted := 0
	has := make([]map[port]bool, 2*len(places))
	for key, e := range other.elements {
		first := e.values[0]
		from := holder(key, first.value)
		if w.elements[from] == nil {
			continue
		}
		low, high, known := between(w.elements[from].numbers(from, next), first)
		if !known || high >= 1<<16 || high-low > maxAllocated {
			continue
		}
		inserted++
		for i, p := range places {
			b := []byte(p.of(key, string(first.value)))
			for order, n := range []uint64{uint64(b[0])<<8 | uint64(b[1]), schema.NumberOf(2).Load(b)} {
				if n < low || n > high {
					continue
				}
				if has[2*i+order] == nil {
					has[2*i+order] = make(map[port]bool)
				}
				has[2*i+order][port{from, n}] = true
			}
		}
	}
	for at, ports := range has { // Each port counts once.
		// The matches must be different ports. Otherwise any packet counter would match while it
		// passes a small constant that all elements contain.
		distinct := make(map[uint64]bool)
		for p := range ports {
			distinct[p.n] = true
		}
		if len(distinct) < minAllocated || 10*len(ports) < 9*inserted {
			continue
		}
		if at%2 == 0 {
			return "ntohs(" + places[at/2].name + ")"
		}
		return places[at/2].name
	}
	return ""
}
