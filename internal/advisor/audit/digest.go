package audit

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/internal/throttle"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// Digest describes the elements of a kernel map, so that two hosts can tell in which bytes their maps differ. Members
// of different releases compare digests, so the computation never changes.
//
// An element has a raw form and a named form. In the named form, the host's own interface indexes and hardware addresses
// stand for the name of their interface. Its IP addresses do not: a NAT with another address ends all connections.
//
// Sums has one row for the keys, and one for each column of the values. A row has four sums over all elements, one
// for each form of the key and of the column.
type Digest struct {
	Shape      string   `json:"shape"`
	Elements   int      `json:"elements"`
	Interfaces uint64   `json:"interfaces"` // of the names and indexes of the host's interfaces
	Sums       []uint64 `json:"sums"`
}

const (
	wordBytes  = 4
	maxColumns = 256 // word i of a value is in column i % maxColumns
)

// form is a form of a key or a value.
type form int

const (
	raw form = iota
	named
	forms
)

// sum returns one sum of a row. Row 0 is the keys, and row 1 the first column.
func (d Digest) sum(row int, key, value form) *uint64 {
	return &d.Sums[(form(row)*forms+key)*forms+value]
}

func (d Digest) rows() int { return len(d.Sums) / int(forms*forms) }

// lacksMostOf reports whether another host has filled a map, and this host has not. An array has all its elements on both.
func (d Digest) lacksMostOf(there Digest) bool {
	blank := func(d Digest) bool { return !slices.ContainsFunc(d.Sums, func(sum uint64) bool { return sum != 0 }) }
	return 2*d.Elements < there.Elements || d.Elements > 1 && blank(d) && !blank(there)
}

// identity is what a host's settings may have of the host itself.
type identity struct {
	interfaces map[uint32]string // names by index
	addresses  map[string]string // names by hardware address
}

// name returns the named form of a key or a value, in the memory of to.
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

// find returns the interface whose address or index begins at a place in b, and how many bytes that has.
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

// digestOf reads a whole map with at most half of a CPU. A scan marks no element of an LRU map as used.
func digestOf(ctx context.Context, m scan.Map, id identity) (Digest, error) {
	shape := m.Shape()
	columns := min((shape.ValueBytes+wordBytes-1)/wordBytes, maxColumns)
	d := Digest{Shape: fmt.Sprintf("%s with keys of %d and values of %d bytes", shape.Type, shape.KeyBytes, shape.ValueBytes),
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
			key, element := c.Key(i), c.Value(i)
			buffer = id.name(buffer, key)
			hashes := [forms]uint64{hash(key), hash(buffer)}
			if d.Elements++; !shape.IsArray() { // an array has all keys
				*d.sum(0, raw, raw) += hashes[raw]
				*d.sum(0, named, raw) += hashes[named]
			}
			for f := range forms {
				words[f] = words[f][:0]
			}
			for cpu := range max(shape.CPUs, 1) {
				value := shape.Slot(element, cpu)
				words[raw], words[named] = appendWords(words[raw], value), appendWords(words[named], id.name(buffer, value))
			}
			for f := range forms {
				if shape.CPUs > 0 { // hosts have different numbers of CPUs
					slices.Sort(words[f])
				}
				for _, word := range slices.Compact(words[f]) {
					row := 1 + int(word>>32)%maxColumns
					*d.sum(row, raw, f) += mix(hashes[raw] ^ word)
					*d.sum(row, named, f) += mix(hashes[named] ^ word)
				}
			}
		}
		return nil
	})
	return d, err
}

// appendWords appends the words of a value that are not zero, each with its index in the upper half.
func appendWords(to []uint64, value []byte) []uint64 {
	for at := 0; at < len(value); at += wordBytes {
		var word [wordBytes]byte
		if copy(word[:], value[at:]); !bytes.Equal(word[:], make([]byte, wordBytes)) {
			to = append(to, uint64(at/wordBytes)<<32|uint64(binary.LittleEndian.Uint32(word[:])))
		}
	}
	return to
}

// meaning says how programs take the bytes of a map.
type meaning struct {
	valueBytes int
	unread     map[int]bool // words of the value on which no decision depends
	interfaces map[int]bool // words of the value that are interface indexes
	inKeys     bool         // keys have an interface index
	unaligned  bool         // an interface index is no whole word
}

// only returns the meaning in which nothing but some bytes of the value are compared.
func (m meaning) only(members []code.Member) meaning {
	m.unread = maps.Clone(m.unread)
	for at := 0; at < m.valueBytes; at += wordBytes {
		if !slices.ContainsFunc(members, func(o code.Member) bool { return schema.Overlap(at, wordBytes, o.At, o.Bytes) }) {
			m.unread[at/wordBytes] = true
		}
	}
	return m
}

// difference returns where two maps differ for their programs, or "" if they are equal.
func (m meaning) difference(here, there Digest) string {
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
	why := fmt.Sprintf("its keys differ (%d elements here, %d there)", here.Elements, there.Elements)
	for _, key := range keyForms {
		if *here.sum(0, key, raw) != *there.sum(0, key, raw) {
			continue
		}
		if why = m.firstDifference(here, there, key); why == "" {
			break
		}
	}
	return why
}

// firstDifference compares the values of the elements, with keys in one form.
func (m meaning) firstDifference(here, there Digest, key form) string {
	for column := range here.rows() - 1 {
		read, isInterface := false, false
		for word := column; word*wordBytes < m.valueBytes; word += maxColumns {
			read, isInterface = read || !m.unread[word], isInterface || m.interfaces[word]
		}
		equal := func(value form) bool { return *here.sum(1+column, key, value) == *there.sum(1+column, key, value) }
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
