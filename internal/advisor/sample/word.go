package sample

import (
	"fmt"
	"iter"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// word is a number in a key or value.
type word struct {
	name      string // name has the syntax of Field.Name.
	at, bytes int
	number    layout.Layout
	shared    bool // shared is true if other members of a union have the same bytes.
}

// MostJudged is how many bytes of a key or value are examined if it has no layout.
const MostJudged = 512

// words returns the numbers in a type, in the order in which they are examined. Without a layout,
// these are all aligned words of the first MostJudged bytes, the longest first.
func words(part string, t schema.Type) (all []word) {
	if t.Layout.Known() {
		return appendWords(nil, part, t.Layout, 0, false)
	}
	for _, size := range []int{8, 4, 2} {
		for at := 0; at+size <= min(t.Bytes, MostJudged); at += size {
			all = append(all, rawWord(part, at, size))
		}
	}
	return all
}

// part is the key or the value of a map.
type part struct {
	name string
	schema.Type
}

func (w *Watched) parts() []part { return []part{{"key", w.Key}, {"value", w.Value}} }

// byteRange returns a name such as value[8:16].
func byteRange(part string, at, bytes int) string {
	return fmt.Sprintf("%s[%d:%d]", part, at, at+bytes)
}

// memberName returns the last component of a name.
func memberName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// rawWord returns a word that is named by its byte range, such as value[8:16].
func rawWord(part string, at, bytes int) word {
	return word{name: byteRange(part, at, bytes), at: at, bytes: bytes, number: schema.NumberOf(bytes)}
}

func (of *word) inKey() bool { return strings.HasPrefix(of.name, "key") }

func (of *word) member() code.Member { return code.Member{Key: of.inKey(), At: of.at, Bytes: of.bytes} }

// load returns the number in a key or value.
func (of *word) load(b []byte) uint64 { return of.number.Load(b[of.at:][:of.bytes]) }

func (of *word) maxValue() uint64 { return 1<<(8*of.bytes) - 1 }

// text formats a number for a condition, using its enum name if it has one.
func (of *word) text(n uint64) string {
	for _, name := range of.number.Names {
		if uint64(name.Value) == n {
			return name.Name
		}
	}
	return strconv.FormatUint(n, 10)
}

// members yields the members of a struct or union with their full names, except bit fields.
func members(name string, l layout.Layout) iter.Seq2[string, layout.Field] {
	return func(yield func(string, layout.Field) bool) {
		for _, f := range l.Fields {
			if f.Bits == 0 && f.Offset%8 == 0 && !yield(strings.TrimSuffix(name+"."+f.Name, "."), f) {
				return
			}
		}
	}
}

// maxInArray is how many elements of an array member are examined.
const maxInArray = 8

func appendWords(to []word, name string, l layout.Layout, at int, shared bool) []word {
	switch l.Kind {
	case layout.Int, layout.Enum:
		if !l.Reversed { // A number in network byte order is an address or a port.
			to = append(to, word{name, at, l.Bytes, l, shared})
		}
	case layout.Struct, layout.Union:
		for below, f := range members(name, l) {
			to = appendWords(to, below, f.Layout, at+f.Offset/8, shared || l.Kind == layout.Union)
		}
	case layout.Array:
		for i := range min(l.Count, maxInArray) {
			to = appendWords(to, name+"["+strconv.Itoa(i)+"]", *l.Element, at+i*l.Element.Bytes, shared)
		}
	}
	return to
}

// timedNumber is a reading of one word. from is 0 if the time of the write is not known.
type timedNumber struct {
	n        uint64
	from, to int64
}

// series returns the history of a word in each element that passes a filter. A nil filter passes
// all elements.
func (w *Watched) series(of word, in func(*element) bool) (all [][]timedNumber) {
	for key, e := range w.elements {
		if in == nil || in(e) {
			all = append(all, e.numbers(key, of))
		}
	}
	return all
}

// numbers returns the history of a word in an element, without consecutive duplicates.
func (e *element) numbers(key string, of word) (numbers []timedNumber) {
	if of.inKey() {
		return []timedNumber{{n: of.load([]byte(key))}}
	}
	for _, r := range e.values {
		n := of.load(r.value)
		if last := len(numbers) - 1; last < 0 || numbers[last].n != n {
			numbers = append(numbers, timedNumber{n, r.from, r.to})
		}
	}
	return numbers
}
