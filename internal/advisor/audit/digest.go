package audit

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/sched/throttle"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node/status"
)

const (
	wordBytes  = 4
	maxColumns = 256 // Word i of a value belongs to column i % maxColumns.
)

// form selects the raw or the named form of a key or a value; see status.Digest.
type form int

const (
	raw form = iota
	named
	forms
)

// sumAt returns one sum of a row. Row 0 is the keys, and row 1 the first column.
func sumAt(d status.Digest, row int, key, value form) *uint64 {
	return &d.Sums[(form(row)*forms+key)*forms+value]
}

func rowsOf(d status.Digest) int { return len(d.Sums) / int(forms*forms) }

// lacksMostOf reports whether the other host's map is populated and this host's has less than half
// as many elements. An array has the same number of elements on both hosts, so it counts as empty
// if all its values are zero.
func lacksMostOf(here, there status.Digest) bool {
	blank := func(d status.Digest) bool {
		return !slices.ContainsFunc(d.Sums, func(sum uint64) bool { return sum != 0 })
	}
	hasUnderHalf := 2*here.Elements < there.Elements
	isBlankOnlyHere := here.Elements > 1 && blank(here) && !blank(there)
	return hasUnderHalf || isBlankOnlyHere
}

// identity has the interface indexes and hardware addresses of a host, which may appear in its maps
// of settings.
type identity struct {
	interfaces map[uint32]string // interfaces has the interface names by index.
	addresses  map[string]string // addresses has the interface names by hardware address.
}

// name returns the named form of the key or value b, reusing the first argument as its buffer.
func (id identity) name(to, b []byte) []byte {
	to = append(to[:0], b...)
	for at := 0; at+wordBytes <= len(b); {
		name, n := id.find(b, at)
		for i, h := 0, hash([]byte(name)); i < n; i++ {
			to[at+i] = byte(h >> (i % 8 * 8))
		}
		at += max(n, 2)
	}
	return to
}

// find returns the name of the interface whose hardware address or index begins at b[at], and the
// length of the match. n is 0 if nothing matches.
func (id identity) find(b []byte, at int) (name string, n int) {
	const addressBytes = 6
	if name := id.addresses[string(b[at:min(at+addressBytes, len(b))])]; name != "" {
		return "address of " + name, addressBytes
	}
	if name := id.interfaces[binary.NativeEndian.Uint32(b[at:])]; name != "" && at%wordBytes == 0 {
		return name, wordBytes
	}
	return "", 0
}

// hash is FNV-1a, mixed so that sums of hashes do not cancel.
func hash(b []byte) uint64 {
	h := uint64(14695981039346656037)
	for _, c := range b {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return mix(h)
}

// mix is the finalizer of SplitMix64.
func mix(h uint64) uint64 {
	h = (h ^ h>>30) * 0xbf58476d1ce4e5b9
	h = (h ^ h>>27) * 0x94d049bb133111eb
	return h ^ h>>31
}

// digestOf computes the Digest of a whole map, using at most half a CPU. The scan does not mark
// elements of an LRU map as used.
func digestOf(ctx context.Context, m scan.Map, id identity) (status.Digest, error) {
	shape := m.Shape()
	columns := min((shape.ValueBytes+wordBytes-1)/wordBytes, maxColumns)
	d := status.Digest{Shape: fmt.Sprintf("%s with keys of %d and values of %d bytes", shape.Type, shape.KeyBytes, shape.ValueBytes),
		Sums: make([]uint64, (1+columns)*int(forms*forms))}
	for _, index := range slices.Sorted(maps.Keys(id.interfaces)) {
		d.Interfaces = mix(d.Interfaces ^ hash([]byte(id.interfaces[index])) + uint64(index))
	}
	var buffer []byte
	var words [forms][]uint64
	began := time.Now()
	reader := scan.Reader{Now: func() int64 { return int64(time.Since(began)) }, Rest: scan.RestAfterEach(throttle.Throttle{Factor: 1})}
	err := reader.Read(ctx, m, func(c scan.Chunk) error {
		for i := range c.Len {
			key := c.Key(i)
			element := c.Value(i)
			buffer = id.name(buffer, key)
			hashes := [forms]uint64{hash(key), hash(buffer)}
			d.Elements++
			if !shape.IsArray() { // The keys of an array are the same on every host.
				*sumAt(d, 0, raw, raw) += hashes[raw]
				*sumAt(d, 0, named, raw) += hashes[named]
			}
			for f := range forms {
				words[f] = words[f][:0]
			}
			for cpu := range max(shape.CPUs, 1) {
				value := shape.Slot(element, cpu)
				words[raw], words[named] = appendWords(words[raw], value), appendWords(words[named], id.name(buffer, value))
			}
			for f := range forms {
				if shape.CPUs > 0 { // Hosts have different numbers of CPUs, so each distinct word counts once.
					slices.Sort(words[f])
				}
				for _, word := range slices.Compact(words[f]) {
					row := 1 + int(word>>32)%maxColumns
					*sumAt(d, row, raw, f) += mix(hashes[raw] ^ word)
					*sumAt(d, row, named, f) += mix(hashes[named] ^ word)
				}
			}
		}
		return nil
	})
	return d, err
}

// appendWords appends each nonzero 32-bit word of a value to the slice, with the word's index in
// the upper 32 bits.
func appendWords(to []uint64, value []byte) []uint64 {
	for at := 0; at < len(value); at += wordBytes {
		var word [wordBytes]byte
		copy(word[:], value[at:])
		if !bytes.Equal(word[:], make([]byte, wordBytes)) {
			to = append(to, uint64(at/wordBytes)<<32|uint64(binary.LittleEndian.Uint32(word[:])))
		}
	}
	return to
}

// meaning says how programs interpret the bytes of a map, and so which bytes a comparison of
// digests considers.
type meaning struct {
	valueBytes int
	unread     map[int]bool // unread marks the words of the value on which no decision of a program depends.
	interfaces map[int]bool // interfaces marks the words of the value that are interface indexes.
	inKeys     bool         // inKeys is true if the keys contain an interface index.
	unaligned  bool         // unaligned is true if some interface index is not a whole, aligned word.
}

// only returns a copy of m that limits the comparison of values to the given struct members.
func (m meaning) only(members []code.Member) meaning {
	m.unread = maps.Clone(m.unread)
	for at := 0; at < m.valueBytes; at += wordBytes {
		if !slices.ContainsFunc(members, func(o code.Member) bool { return schema.Overlap(at, wordBytes, o.At, o.Bytes) }) {
			m.unread[at/wordBytes] = true
		}
	}
	return m
}

// difference describes where two maps differ in a way that matters to their programs, or returns "".
func (m meaning) difference(here, there status.Digest) string {
	switch {
	case here.Shape != there.Shape || len(here.Sums) != len(there.Sums):
		return fmt.Sprintf("it is a %s here, and a %s there", here.Shape, there.Shape)
	case m.unaligned && here.Interfaces != there.Interfaces && here.Elements > 0:
		return "it has interface indexes, and the hosts number their interfaces differently"
	}
	keyForms := []form{raw, named}
	if m.inKeys {
		keyForms = keyForms[1:]
	}
	why := fmt.Sprintf("its keys differ (%s here, %d there)", phrase.Count(here.Elements, "element"), there.Elements)
	for _, key := range keyForms {
		if *sumAt(here, 0, key, raw) != *sumAt(there, 0, key, raw) {
			continue
		}
		why = m.firstDifference(here, there, key)
		if why == "" {
			break
		}
	}
	return why
}

// firstDifference describes the first column in which the values of two maps differ, or returns "".
// Elements are matched by the given form of their keys.
func (m meaning) firstDifference(here, there status.Digest, key form) string {
	for column := range rowsOf(here) - 1 {
		read := false
		isInterface := false
		for word := column; word*wordBytes < m.valueBytes; word += maxColumns {
			read = read || !m.unread[word]
			isInterface = isInterface || m.interfaces[word]
		}
		equal := func(value form) bool {
			return *sumAt(here, 1+column, key, value) == *sumAt(there, 1+column, key, value)
		}
		place := fmt.Sprintf("value[%d:%d]", column*wordBytes, min((column+1)*wordBytes, m.valueBytes))
		switch {
		case !read, equal(named), equal(raw) && !isInterface:
		case equal(raw):
			return place + " has an interface index that means another interface there"
		case m.valueBytes > maxColumns*wordBytes:
			return "its values differ"
		default:
			return place + " differs"
		}
	}
	return ""
}
