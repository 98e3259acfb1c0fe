package sample

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// Watched is what several reads of a map have shown. From that, Advise finds the fields that
// the map needs. The zero Watched, with the types of the map, is ready to use.
type Watched struct {
	Key, Value schema.Type
	CPUs       int        // of a per-CPU map: how many values an element has, each rounded up to 8 bytes; 0: it is no such map
	NoCounts   bool       // the map cannot have Count fields
	Uses       []code.Use // what programs do with the elements, if that is known
	elements   map[string]*element
	changes    int
	born, gone int // elements that came and went between two reads
	host       *schema.Host
	until      int64      // monotonic: when the last read ended
	reads      int        // that have ended, see EndRead
	whole      bool       // the last of them had all elements of the map
	began      int64      // monotonic: when that one began
	begins     int64      // monotonic: when the next one began; 0: not yet
	fresh      []*element // that are new in the next one, and may have been there before
	place      int        // how many elements the next one had so far
	reach      int        // up to this place of the last one, elements that the next one lacks have gone
	full       int64      // monotonic: when the first element was ignored; 0: none was
}

// element is one key, with each value that a read found after another one.
type element struct {
	values []reading
	seen   int64 // monotonic: when the latest read that found the element began
	read   int   // Watched.reads at that time
	place  int   // in that read
	gone   bool  // a later read did not find it
}

// last returns the latest value.
func (e *element) last() []byte { return e.values[len(e.values)-1].value }

// reading is a value that was written between two moments of the monotonic clock.
type reading struct {
	value    []byte
	from, to int64 // from 0: not known, it was there before
}

// MostWatched elements are remembered. Later ones are ignored.
const MostWatched = 1024

// MostRead elements of each read are enough, if they are the first ones. That leaves room for new ones.
const MostRead = MostWatched / 2

// Add takes elements in host form, end to end, that were read between two moments of the
// monotonic clock. It keeps nothing of keys and values.
func (w *Watched) Add(keys, values []byte, n int, began, ended time.Duration, h *schema.Host) {
	if w.elements == nil {
		w.elements = make(map[string]*element)
	}
	w.host, w.until = h, int64(ended)
	if w.begins == 0 {
		w.begins = int64(began)
	}
	slots, slotBytes := 1, w.Value.Bytes
	if w.CPUs > 0 {
		slots, slotBytes = w.CPUs, (w.Value.Bytes+7)&^7
	}
	for i := range n * slots {
		key, value := keys[i/slots*w.Key.Bytes:][:w.Key.Bytes], values[i*slotBytes:][:w.Value.Bytes]
		if w.CPUs > 0 { // the value of each CPU counts as an element
			key = binary.NativeEndian.AppendUint32(slices.Clip(key), uint32(i%slots))
		}
		e := w.elements[string(key)]
		switch {
		case e == nil && len(w.elements) >= MostWatched:
			if w.full == 0 {
				w.full = int64(began)
			}
			continue
		case e == nil:
			e = &element{values: []reading{{value: bytes.Clone(value), to: int64(ended)}}, read: -1}
			w.elements[string(key)] = e
			w.fresh = append(w.fresh, e)
		case !bytes.Equal(e.last(), value):
			e.values = append(e.values, reading{bytes.Clone(value), e.seen, int64(ended)})
			w.changes++
		}
		if e.read >= 0 && e.read == w.reads-1 {
			w.bear()
			w.reach = max(w.reach, e.place)
		}
		e.seen, e.read, e.place, e.gone = int64(began), w.reads, w.place, false
		w.place++
	}
}

// EndRead is called after each read of the map from its first element on. whole: it had all elements. From
// then on it is known when new elements were written: maps keep their order, so an element before one
// that the last read had was not there then. A map without elements takes an Add of none.
func (w *Watched) EndRead(whole bool) {
	if w.reads > 0 && w.whole {
		w.bear()
	}
	for _, e := range w.elements {
		if w.reads > 0 && e.read == w.reads-1 && (whole || e.place < w.reach) {
			e.gone = true
			w.gone++
		}
	}
	w.fresh = w.fresh[:0]
	w.place, w.reach = 0, 0
	w.reads, w.whole, w.began, w.begins = w.reads+1, whole, w.begins, 0
}

// bear notes that the elements that are new in this read were not there when the last one began.
func (w *Watched) bear() {
	for _, e := range w.fresh {
		e.values[0].from = w.began
	}
	w.born += len(w.fresh)
	w.fresh = w.fresh[:0]
}

// Len returns how many elements are known, and how often one of them changed.
func (w *Watched) Len() (elements, changes int) { return len(w.elements) / max(w.CPUs, 1), w.changes }

// SameOnAllCPUs reports whether all CPUs had the same value for each key of a per-CPU map, but for the
// fields of a.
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

// compile finds advised fields in the types of the map.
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

// Advice says which fields a map needs.
type Advice struct {
	Fields []Advised
	Doubts []string // what could not be told, each a sentence that begins with the name of the bytes
	// HostKeys: keys have times of this host, so no other host can use the elements.
	HostKeys bool
}

// HasKind reports whether there are such fields.
func (a Advice) HasKind(kind schema.Kind) bool {
	return slices.ContainsFunc(a.Fields, func(f Advised) bool { return f.Kind == kind })
}

// Advised is a Field, and why.
type Advised struct {
	schema.Field
	Reason  string
	Bytes   string // the name of a typed field by its bytes, such as value[8:16]
	Sure    bool   // false: it is likely, and the source of the program must confirm it
	ahead   bool   // it looks like a time, but nothing set it to the present
	present bool   // changes set it to the present
	window  bool   // it may be the beginning of a window instead of a time
}

// Of fewer than FewElements, what is true of all may be chance.
const FewElements = 3

// word is a number in a key or value.
type word struct {
	name      string // as in Field.Name
	at, bytes int
	number    layout.Layout
	shared    bool // other members of a union have the same bytes
}

// Advise judges every number of key and value. Numbers that are the same on all hosts get no
// advice. A wrong time or interface does harm, so Advise wants several elements that agree and
// none that objects.
func (w *Watched) Advise() (a Advice) {
	if w.host == nil || len(w.elements) == 0 && len(w.Uses) == 0 {
		return a
	}
	var silent []string // members that were 0 all the time
	for _, p := range []struct {
		name string
		schema.Type
	}{{"key", w.Key}, {"value", w.Value}} {
		if !p.Layout.Known() && p.Bytes > MostJudged {
			a.Doubts = append(a.Doubts, fmt.Sprintf("%s[%d:%d]: not judged, because the types are not known", p.name, MostJudged, p.Bytes))
		}
		taken := make([]bool, p.Bytes)
		all := words(p.name, p.Type)
		for _, of := range all {
			if slices.Contains(taken[of.at:][:of.bytes], true) || !p.Layout.Known() && w.inParts(p.name, of) {
				continue
			}
			var found *Advised
			var doubt string
			if of.shared && p.name == "value" {
				found, doubt = w.judgeVariants(of, all)
			}
			if found == nil && doubt == "" {
				found, doubt = w.judge(of, w.series(of, nil), !p.Layout.Known())
			}
			if !of.shared {
				found, doubt = w.hear(p.name, of, found, doubt)
			}
			if found == nil && doubt == "" {
				if !p.Layout.Known() && w.testimony(p.name, of).ends { // one number, such as the time of day: its halves are none
					copy(taken[of.at:], slices.Repeat([]bool{true}, of.bytes))
				}
				if of.number.Kind == layout.Int && of.bytes >= 4 && p.Layout.Known() && w.isZero(of) {
					silent = append(silent, of.name)
				}
				continue
			}
			for i := range of.bytes {
				taken[of.at+i] = true
			}
			if found != nil && p.Layout.Known() {
				found.Bytes = fmt.Sprintf("%s[%d:%d]", p.name, of.at, of.at+of.bytes)
			}
			switch {
			case doubt != "":
				a.Doubts = append(a.Doubts, of.name+" "+doubt)
			case p.name == "value" || found.Kind == schema.Interface:
				a.Fields = append(a.Fields, *found)
			case found.Kind == schema.Time:
				a.HostKeys = true
				a.Doubts = append(a.Doubts, of.name+" is a time of this host's monotonic clock, in the key: no other host can use these elements, so do not replicate the map")
			}
		}
	}
	w.judgeLimits(&a)
	if len(silent) > 0 && len(w.elements) > 0 {
		a.Doubts = append(a.Doubts, strings.Join(silent, ", ")+": always 0 while watched, so not judged")
	}
	return a
}

// isZero reports whether a number was 0 in all elements.
func (w *Watched) isZero(of word) bool {
	return !slices.ContainsFunc(w.series(of, nil), func(numbers []written) bool { return len(numbers) > 1 || numbers[0].n != 0 })
}

// MostJudged is how many bytes of a key or value are judged if it has no layout.
const MostJudged = 512

// words returns the numbers of a type, in the order in which they are to be judged. Without a
// layout, these are all aligned words of the first MostJudged bytes, the long ones first.
func words(part string, t schema.Type) (all []word) {
	if t.Layout.Known() {
		return appendWords(nil, part, t.Layout, 0, false)
	}
	for _, size := range []int{8, 4, 2} {
		for at := 0; at+size <= min(t.Bytes, MostJudged); at += size {
			all = append(all, word{fmt.Sprintf("%s[%d:%d]", part, at, at+size), at, size, schema.NumberOf(size), false})
		}
	}
	return all
}

// Of an array, only so many elements are judged.
const mostInArray = 8

func appendWords(to []word, name string, l layout.Layout, at int, shared bool) []word {
	switch l.Kind {
	case layout.Int, layout.Enum:
		if !l.Reversed { // an address or a port
			to = append(to, word{name, at, l.Bytes, l, shared})
		}
	case layout.Struct, layout.Union:
		for _, f := range l.Fields {
			if f.Bits != 0 || f.Offset%8 != 0 {
				continue
			}
			below := name
			if f.Name != "" {
				below += "." + f.Name
			}
			to = appendWords(to, below, f.Layout, at+f.Offset/8, shared || l.Kind == layout.Union)
		}
	case layout.Array:
		for i := range min(l.Count, mostInArray) {
			to = appendWords(to, name+"["+strconv.Itoa(i)+"]", *l.Element, at+i*l.Element.Bytes, shared)
		}
	}
	return to
}

// written is a reading of one word. from is 0 if it is not known when it was written.
type written struct {
	n        uint64
	from, to int64
}

// series returns, for each element that in accepts, the numbers that a word had: those that
// follow each other differ. nil accepts all.
func (w *Watched) series(of word, in func(*element) bool) (all [][]written) {
	for key, e := range w.elements {
		if in != nil && !in(e) {
			continue
		}
		all = append(all, e.numbers(key, of))
	}
	return all
}

// numbers returns those that a word had in an element.
func (e *element) numbers(key string, of word) (numbers []written) {
	if strings.HasPrefix(of.name, "key") {
		return []written{{n: of.number.Load([]byte(key)[of.at:][:of.bytes])}}
	}
	for _, r := range e.values {
		n := of.number.Load(r.value[of.at:][:of.bytes])
		if last := len(numbers) - 1; last < 0 || numbers[last].n != n {
			numbers = append(numbers, written{n, r.from, r.to})
		}
	}
	return numbers
}

// judge says what a number is. No field and no doubt: the same on every host, as far as can be
// seen. guessed: the map has no types, so the bytes may also be parts of several numbers.
func (w *Watched) judge(of word, all [][]written, guessed bool) (_ *Advised, doubt string) {
	if of.number.Kind != layout.Int || of.bytes < 2 {
		return nil, ""
	}
	identity := w.isIdentity(of, all)
	long, whole := false, !guessed || of.bytes < 8 // some need 8 bytes; all of these belong to one number
	for _, numbers := range all {
		for _, n := range numbers {
			long = long || n.n>>32 != 0
			whole = whole || n.n>>32 != numbers[0].n>>32
		}
	}
	if (whole || long) && !identity {
		if found, doubt := w.judgeTime(of, all, slack); found != nil || doubt != "" {
			return found, doubt
		}
	}
	if !whole || w.isWallTime(all, slack) {
		return nil, ""
	}
	if found, doubt := w.judgeInterface(of, all, guessed); found != nil || doubt != "" {
		return found, doubt
	}
	if identity {
		return nil, ""
	}
	found := w.judgeCounter(of, all)
	if found == nil || w.isWallTime(all, lateSlack) {
		return nil, ""
	}
	// What grows can also be a clock that a slow program reads.
	if late, _ := w.judgeTime(of, all, lateSlack); late != nil && !late.ahead {
		late.Sure = false
		late.Reason += ", up to a second late"
		return late, ""
	}
	if guessed {
		w.widen(found, of)
	}
	return found, ""
}

// widen makes a counter of 4 bytes one of 8 if the bytes beside it were 0 in all elements, as its upper half is until it has
// counted 4 GB. Without types, both look alike.
func (w *Watched) widen(found *Advised, of word) {
	at := of.at &^ 7
	whole := word{name: fmt.Sprintf("value[%d:%d]", at, at+8), at: at, bytes: 8, number: schema.NumberOf(8)}
	if of.bytes != 4 || at+8 > w.Value.Bytes || w.inParts("value", whole) {
		return
	}
	for _, e := range w.elements {
		for _, r := range e.values {
			if whole.number.Load(r.value[at:][:8]) != of.number.Load(r.value[of.at:][:4]) {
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
	name = strings.ToLower(name[strings.LastIndexByte(name, '.')+1:])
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

// Below rareChance, numbers that are all interface indexes are so for a reason.
const rareChance = 1e-3

// judgeInterface finds out whether a number is an interface index: all of its values must be
// one. As most hosts have interfaces 1, 2 and 3, and most programs such numbers, the name of the
// member must say so too, or rare indexes. It takes both to be sure: the name fits an index of
// another machine as well.
func (w *Watched) judgeInterface(of word, all [][]written, guessed bool) (_ *Advised, doubt string) {
	elements, names := 0, make(map[uint64]string)
	for _, numbers := range all {
		for _, n := range numbers {
			if n.n == 0 {
				continue
			}
			name, known := schema.InterfaceName(w.host, n.n)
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
	switch named, rare := namesInterface(of.name), elements >= FewElements && chance < rareChance; {
	case named || rare:
		found.Sure = named && rare
		return found, ""
	case guessed && of.bytes == 4 && elements == len(all) && elements >= FewElements:
		return nil, "may be an interface index, or any small number: " + values + ". If your program stores one there, make it an interface"
	}
	return nil, ""
}

// judgeCounter finds out whether a number counts packets or bytes: it only grows, in several
// elements, several times, and further than a state would. States can also be far apart, but all elements
// go through the same few.
func (w *Watched) judgeCounter(of word, all [][]written) *Advised {
	const furthestState = 16
	if of.bytes < 4 {
		return nil
	}
	grown, distinct := 0, make(map[uint64]bool)
	for _, numbers := range all {
		for i := 1; i < len(numbers); i++ {
			distinct[numbers[i].n] = true
			if numbers[i].n < numbers[i-1].n {
				return nil
			}
		}
		if last := len(numbers) - 1; last >= FewElements && numbers[last].n-numbers[0].n >= furthestState {
			grown++
		}
	}
	if grown < FewElements || w.reads > furthestState && len(distinct) < furthestState {
		return nil
	}
	found := &Advised{Field: schema.Field{Name: of.name, Kind: schema.Local}, Reason: fmt.Sprintf("it grew again and again in %d elements, as a counter of packets or bytes does", grown), Sure: false}
	if flags := steadyBits(all); flags > 0 {
		found.Bits = fmt.Sprintf("%d-%d", flags, 8*of.bytes-1)
		found.Reason += asFlags
	}
	return found
}

const asFlags = "; the bits below did not change, as flags"

// steadyBits returns how many of the lowest bits never changed, if they say something: they are
// not 0 in all elements. Some programs have flags there, and count above them.
func steadyBits(all [][]written) int {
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

// judgeVariants finds a member of a union that is a field in some elements only, and the member
// that tells which: one byte or an enum. It returns nothing if all elements are alike.
func (w *Watched) judgeVariants(of word, all []word) (_ *Advised, doubt string) {
	for _, by := range all {
		if by.number.Kind != layout.Enum && by.bytes != 1 || schema.Overlap(by.at, by.bytes, of.at, of.bytes) {
			continue
		}
		variant := func(e *element) uint64 {
			return by.number.Load(e.last()[by.at:][:by.bytes])
		}
		sizes := make(map[uint64]int)
		for _, e := range w.elements {
			sizes[variant(e)]++
		}
		if len(sizes) < 2 || len(sizes) > mostVariants {
			continue
		}
		var found *Advised
		var with, without, unknown []uint64
		for _, v := range slices.Sorted(maps.Keys(sizes)) {
			is, _ := w.judge(of, w.series(of, func(e *element) bool { return variant(e) == v }), false)
			switch {
			case is != nil && (found == nil || found.Kind == is.Kind && found.Unit == is.Unit):
				found, with = is, append(with, v)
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
			doubt = fmt.Sprintf("looks like a field of kind %s in some elements only: look up in your program when it is one, and use when", found.Kind)
			continue
		}
		return found, ""
	}
	return nil, doubt
}

// A member with more values than mostVariants does not tell variants of a union apart.
const mostVariants = 8

func (of *word) most() uint64 { return 1<<(8*of.bytes) - 1 }

// text returns a number as a condition names it.
func (of *word) text(n uint64) string {
	for _, name := range of.number.Names {
		if uint64(name.Value) == n {
			return name.Name
		}
	}
	return strconv.FormatUint(n, 10)
}
