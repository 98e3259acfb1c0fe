package sample

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// A port allocator counts as found if minAllocated new elements have its ports, and nine in ten of them.
const minAllocated = 5

const (
	maxAllocated = 4096                   // ports between two reads; a wider range matches any element by chance
	readSkew     = 100 * time.Millisecond // maps are read one after the other
)

// HandsOut finds port counters in the values of w: new elements of the other map had the number that a counter
// showed at that time. rest are Local fields for all other bytes. A counter can also allocate addresses.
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
			if tried++; tried > maxVariants { // these count sessions or the like, and trying all takes seconds
				break
			}
			round := Round{Port: w.portOfNext(of, other, func(string, []byte) string { return key }), At: of.name}
			if t := w.evidence(of); round.Port == "" && !(t.adds && t.reads && other.followsAtDistance(w.elements[key].numbers(key, of))) {
				continue
			}
			if round.Port != "" && strings.Trim(key, "\x00") == "" { // the option free knows the first element only
				if round.From, round.To = w.ends(of, w.elements[key].numbers(key, of)); round.From != "" && round.To == "" {
					round.Port = other.widePort(round.Port)
				}
			}
			counters, given = append(counters, of), append(given, round)
			break
		}
	}
	return given, w.allBut(counters)
}

// ends returns the first and the last port of a counter, if the programs show them and all samples were between them.
// A counter that programs only add to has no last port.
func (w *Watched) ends(of word, numbers []timedNumber) (from, to string) {
	for _, u := range w.Uses {
		outside := func(n timedNumber) bool { return n.n != 0 && (n.n < uint64(u.First) || n.n > uint64(u.Last)+1) }
		if u.Does == code.GoesRound && !u.Key && u.At == of.at && u.Bytes == of.bytes && !slices.ContainsFunc(numbers, outside) {
			return fmt.Sprint(u.First), fmt.Sprint(u.Last)
		}
	}
	if w.onlyGrows(of) {
		return "0", ""
	}
	return "", ""
}

// widePort returns the 4 bytes whose lower half is a port, if the upper half is 0 in all elements: a counter that never
// wraps will need them. It returns any other port as it is.
func (w *Watched) widePort(port string) string {
	part, bounds, _ := strings.Cut(port, "[")
	var from, to int
	if _, err := fmt.Sscanf(bounds, "%d:%d]", &from, &to); err != nil || part != "key" && part != "value" || from%4 != 0 || to != from+2 {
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

// onlyGrows reports whether the code shows that programs add to a number that is too wide to overflow soon, and store nothing else in it.
func (w *Watched) onlyGrows(of word) bool {
	adds := false
	for _, u := range w.Uses {
		if u.Key || !schema.Overlap(u.At, u.Bytes, of.at, of.bytes) || u.Does == code.Reads || u.Does >= code.Sends {
			continue
		}
		if adds = u.Does == code.Adds && u.At == of.at && min(u.Bytes, of.bytes) >= 4; !adds {
			return false
		}
	}
	return adds
}

// followsAtDistance reports whether the ports of new elements are at a constant distance from a counter, as when
// programs add their lowest port to it.
func (w *Watched) followsAtDistance(numbers []timedNumber) bool {
	groups := []map[string]*element{w.elements}
	for _, of := range w.variants() { // each protocol can have its own counter
		if byNumber := of.groups(w.elements); of.inKey() && len(byNumber) > 1 && areProtocols(byNumber) {
			groups = slices.AppendSeq(groups, maps.Values(byNumber))
		}
	}
	places := w.ports()
	return slices.ContainsFunc(groups, func(elements map[string]*element) bool { return followAtDistance(elements, places, numbers) })
}

func followAtDistance(elements map[string]*element, places []leaf, numbers []timedNumber) bool {
	const maxBetween = 256 // two reads
	for _, place := range places {
		for _, order := range []binary.ByteOrder{binary.BigEndian, binary.LittleEndian} {
			inserted, most, ports := 0, 0, make(map[uint16]map[uint16]bool) // by their distance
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

// allBut returns Local fields for all bytes of a value but these words.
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

// between returns the range in which a counter was while an element was written.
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
