package sample

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// minAllocated is how many new elements must have ports from an allocator before it counts as
// found. Nine in ten of the new elements must match as well.
const minAllocated = 5

const (
	maxAllocated = 4096                   // maxAllocated limits the ports between two reads, because a wider range matches by chance.
	readSkew     = 100 * time.Millisecond // readSkew allows for the maps being read one after the other.
)

// HandsOut finds the counters in the values of w from which programs allocate ports or addresses
// for new elements of the other map. It recognizes a counter by new elements that contain the
// number which the counter had when they were inserted. It returns the counters, and fields that
// declare all other bytes of the value local to each host.
func (w *Watched) HandsOut(other *Watched) (given []Round, rest []Advised) {
	if w.CPUs > 0 || other.CPUs > 0 {
		return nil, nil
	}
	var counters []word
	for _, of := range words("value", schema.Type{Bytes: w.Value.Bytes}) {
		if slices.ContainsFunc(counters, func(c word) bool { return schema.Overlap(of.at, of.bytes, c.at, c.bytes) }) || w.inParts(of) {
			continue
		}
		tried := 0
		for _, key := range slices.Sorted(maps.Keys(w.elements)) {
			if len(w.elements[key].numbers(key, of)) <= FewElements {
				continue
			}
			tried++
			if tried > maxVariants { // Further counters are probably per session, and trying them all takes seconds.
				break
			}
			round := Round{Port: w.portOfNext(of, other, func(string, []byte) string { return key }), At: of.name}
			t := w.evidence(of)
			isReadCounter := t.adds && t.reads
			allocates := round.Port != "" || (isReadCounter && other.followsAtDistance(w.elements[key].numbers(key, of)))
			if !allocates {
				continue
			}
			if round.Port != "" && strings.Trim(key, "\x00") == "" {
				// The option free supports a counter only in the first element of an array.
				round.From, round.To = w.ends(of, w.elements[key].numbers(key, of))
				if round.From != "" && round.To == "" {
					round.Port = other.widePort(round.Port)
				}
			}
			counters = append(counters, of)
			given = append(given, round)
			break
		}
	}
	return given, w.allBut(counters)
}

// ends returns the first and the last port of a counter, if the code shows them and all samples
// were in that range. A counter that programs only add to has no last port.
func (w *Watched) ends(of word, numbers []timedNumber) (from, to string) {
	for _, u := range w.Uses {
		outside := func(n timedNumber) bool { return n.n != 0 && (n.n < uint64(u.First) || n.n > uint64(u.Last)+1) }
		if u.Does == code.GoesRound && isOfValueWord(u, of) && !slices.ContainsFunc(numbers, outside) {
			return fmt.Sprint(u.First), fmt.Sprint(u.Last)
		}
	}
	if w.onlyGrows(of) {
		return "0", ""
	}
	return "", ""
}

// widePort extends the byte range of a 2-byte port to 4 bytes if the upper half is 0 in all elements,
// because a counter that never wraps will need those bytes. It returns any other port unchanged.
func (w *Watched) widePort(port string) string {
	part, bounds, _ := strings.Cut(port, "[")
	var from, to int
	_, err := fmt.Sscanf(bounds, "%d:%d]", &from, &to)
	isByteRange := err == nil && (part == "key" || part == "value")
	isLowerHalf := from%4 == 0 && to == from+2
	if !isByteRange || !isLowerHalf {
		return port
	}
	for key, e := range w.elements {
		bytes := string(e.last())
		if part == "key" {
			bytes = key
		}
		if !strings.HasPrefix(bytes[to:], "\x00\x00") {
			return port
		}
	}
	return byteRange(part, from, 4)
}

// onlyGrows reports whether the code shows that programs add to a number that is too wide to
// overflow soon, and store nothing else in it.
func (w *Watched) onlyGrows(of word) bool {
	adds := false
	for _, u := range w.Uses {
		if !touchesValue(u, of.at, of.bytes) || !bearsOnGrowth(u.Does) {
			continue
		}
		adds = u.Does == code.Adds && u.At == of.at && min(u.Bytes, of.bytes) >= 4
		if !adds {
			return false
		}
	}
	return adds
}

// bearsOnGrowth reports whether such a use can show or refute that a number only grows. Uses that say
// where the number goes cannot, nor can those that the analysis is unsure of.
func bearsOnGrowth(does code.Doing) bool {
	switch does {
	case code.Reads, code.Sends, code.IsInterface, code.Escapes, code.TakesPort, code.MakesKeys,
		code.MayBeTime, code.StoresUnknown:
		return false
	}
	return true
}

// followsAtDistance reports whether the ports of new elements are at a constant distance from a
// counter, as when programs add their lowest port to it.
func (w *Watched) followsAtDistance(numbers []timedNumber) bool {
	groups := []map[string]*element{w.elements}
	for _, of := range w.variants() { // Each protocol can have its own counter.
		if byNumber := of.groups(w.elements); of.inKey() && len(byNumber) > 1 && areProtocols(byNumber) {
			groups = slices.AppendSeq(groups, maps.Values(byNumber))
		}
	}
	places := w.ports()
	return slices.ContainsFunc(groups, func(elements map[string]*element) bool { return followAtDistance(elements, places, numbers) })
}

func followAtDistance(elements map[string]*element, places []leaf, numbers []timedNumber) bool {
	const maxBetween = 256 // maxBetween is how far the counter may advance between two reads.
	for _, place := range places {
		for _, order := range []binary.ByteOrder{binary.BigEndian, binary.LittleEndian} {
			// ports groups the ports by their distance from the counter.
			inserted := 0
			most := 0
			ports := make(map[uint16]map[uint16]bool)
			for key, e := range elements {
				low, high, known := between(numbers, e.values[0])
				if !known || high-low > maxBetween {
					continue
				}
				inserted++
				port := order.Uint16([]byte(place.of(key, string(e.values[0].value))))
				for n := range high - low + 1 {
					distance := port - uint16(low+n)
					if ports[distance] == nil {
						ports[distance] = make(map[uint16]bool)
					}
					ports[distance][port] = true
					most = max(most, len(ports[distance]))
				}
			}
			if most >= minAllocated && 10*most >= 9*inserted {
				return true
			}
		}
	}
	return false
}

// allBut returns Local fields for all bytes of a value except the given words.
func (w *Watched) allBut(of []word) (fields []Advised) {
	slices.SortFunc(of, func(a, b word) int { return cmp.Compare(a.at, b.at) })
	var names []string
	for _, c := range of {
		names = append(names, c.name)
	}
	from := 0
	for _, c := range append(of, word{at: w.Value.Bytes}) {
		if from < c.at {
			fields = append(fields, Advised{Field: schema.Field{Name: byteRange("value", from, c.at-from), Kind: schema.Local},
				Reason: fmt.Sprintf("the port counter is in %s, and each host keeps the other bytes for itself", strings.Join(names, " and ")), Sure: true})
		}
		from = c.at + c.bytes
	}
	return fields
}

// between returns the range of values that a counter had during the interval in which an element
// was written.
func between(numbers []timedNumber, e reading) (from, to uint64, known bool) {
	if e.from == 0 {
		return 0, 0, false
	}
	from = numbers[0].n
	for _, n := range numbers {
		if n.to <= e.from+int64(readSkew) {
			from = n.n
		}
		if n.to >= e.to {
			return from, n.n, n.n > from
		}
	}
	return 0, 0, false
}
