package edit

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// maxExpandedBits limits the prefixes that a load expands into single addresses, to 65,536 of them.
const maxExpandedBits = 16

// minWideBits is the number of host bits from which a prefix is wide.
const minWideBits = 5

const (
	doubtHostBits keytext.Doubt = "the prefix has host bits: write its first address or a longer prefix, and check whether the file is cut off"
	doubtMember   keytext.Doubt = "it covers the address of a member, which a block would cut off: add --except members, or --allow=members for a list of allowed addresses"
	warnMember    keytext.Doubt = "it covers the address of a member, which a block would cut off"
	warnMapped    keytext.Doubt = "this IPv4 address is taken as an IPv6 address, which no IPv4 packet has: unless the program maps its addresses, repeat the command for the map for IPv4"
)

var errExpanded = fmt.Errorf("each key that a prefix stands for counts as a line, and %w", ErrTooLarge)

// Member is an address of a member of the cluster.
type Member struct {
	Name string // Name is empty for a member that the agent knows only from its saved state.
	Addr netip.Addr
}

// prefixSet is a sorted list of prefixes that do not overlap.
type prefixSet []netip.Prefix

// newPrefixSet also includes the IPv4-mapped IPv6 form of each IPv4 prefix.
func newPrefixSet(prefixes []netip.Prefix) (set prefixSet) {
	var all []netip.Prefix
	for _, p := range prefixes {
		p = p.Masked()
		if p.Addr().Is4In6() && p.Bits() >= 96 {
			p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
		}
		all = append(all, p)
		if p.Addr().Is4() {
			all = append(all, netip.PrefixFrom(netip.AddrFrom16(p.Addr().As16()), 96+p.Bits()))
		}
	}
	slices.SortFunc(all, netip.Prefix.Compare)
	for _, p := range all {
		if len(set) == 0 || !set[len(set)-1].Overlaps(p) {
			set = append(set, p)
		}
	}
	return set
}

// overlap returns a prefix of the set that shares an address with p. The host bits of p must be zero.
func (set prefixSet) overlap(p netip.Prefix) (netip.Prefix, bool) {
	at, _ := slices.BinarySearchFunc(set, p.Addr(), func(q netip.Prefix, a netip.Addr) int { return q.Addr().Compare(a) })
	for _, q := range set[max(at-1, 0):min(at+1, len(set))] {
		if q.Contains(p.Addr()) || p.Contains(q.Addr()) { // Prefix.Overlaps is much slower.
			return q, true
		}
	}
	return netip.Prefix{}, false
}

// cut yields the fewest prefixes that cover exactly the addresses of p that are not in the set.
func (set prefixSet) cut(p netip.Prefix) iter.Seq[netip.Prefix] {
	var walk func(p netip.Prefix, yield func(netip.Prefix) bool) bool
	walk = func(p netip.Prefix, yield func(netip.Prefix) bool) bool {
		q, overlaps := set.overlap(p)
		if !overlaps {
			return yield(p)
		}
		if q.Bits() <= p.Bits() {
			return true
		}
		bytes := p.Addr().AsSlice()
		bytes[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
		upper, _ := netip.AddrFromSlice(bytes)
		return walk(netip.PrefixFrom(p.Addr(), p.Bits()+1), yield) && walk(netip.PrefixFrom(upper, p.Bits()+1), yield)
	}
	return func(yield func(netip.Prefix) bool) { walk(p, yield) }
}

func (f *Format) memberPrefixes() (prefixes []netip.Prefix) {
	for _, m := range f.Members {
		prefixes = append(prefixes, netip.PrefixFrom(m.Addr, m.Addr.BitLen()))
	}
	return prefixes
}

// covering returns the subject of a doubt about a prefix, with the members whose addresses it covers.
func (f *Format) covering(p netip.Prefix) func() string {
	return func() string {
		var names []string
		var seen []netip.Addr
		for _, m := range f.Members {
			if (p.Contains(m.Addr) || p.Contains(netip.AddrFrom16(m.Addr.As16()))) && !slices.Contains(seen, m.Addr) {
				names = append(names, cmp.Or(m.Name, "a former member")+" at "+m.Addr.String())
				seen = append(seen, m.Addr)
			}
		}
		return fmt.Sprintf("key %s, with %s", p, phrase.Some(names))
	}
}

// exceptions parses Options.Except.
func (f *Format) exceptions(text string) (prefixSet, error) {
	var prefixes []netip.Prefix
	for _, word := range strings.Fields(strings.ReplaceAll(text, ",", " ")) {
		switch p := keytext.ParsePrefix(word); {
		case !f.Declared.TakesAddresses(&f.Shape):
			return nil, fmt.Errorf("--except %s: the map's keys are no IP addresses: leave the flag out", keytext.Shorten(word))
		case word == "members":
			prefixes = append(prefixes, f.memberPrefixes()...)
		case p != p.Masked():
			return nil, fmt.Errorf("--except %s has host bits: check its length, or write %s", word, p.Masked())
		case p.IsValid():
			prefixes = append(prefixes, p)
		default:
			return nil, fmt.Errorf("--except %q: want an address, a prefix or the word members", keytext.Shorten(word))
		}
	}
	return newPrefixSet(prefixes), nil
}

// addPrefix adds an address or a prefix, and leaves out the addresses of --except. text is the
// input, for doubts.
func (l *list) addPrefix(text string, prefix netip.Prefix, value []byte, line int) error {
	f := l.format
	masked := prefix.Masked()
	if hostBits := masked.Addr().BitLen() - masked.Bits(); f.Shape.Type != mapwatch.TypeLPMTrie && hostBits > maxExpandedBits {
		return fmt.Errorf("only an LPM trie holds a prefix of more than %d addresses, and this map is of type %s: use a list of single addresses", 1<<maxExpandedBits, f.Shape.Type)
	}
	if masked != prefix {
		l.doubts.add(doubtHostBits, line, func() string { return fmt.Sprintf("key %q, which is %s", keytext.Shorten(text), masked) })
	}
	l.doubts.add(f.Declared.OfAddress(&f.Key), line, func() string { return keytext.Name("key", text, nil, &f.Key) })
	if f.HasIPv4Map && masked.Addr().Is4In6() && !l.wasRead() {
		l.warnings.add(warnMapped, line, quoted("key", text))
	}
	if _, overlaps := l.except.overlap(masked); !overlaps {
		return l.addPart(masked, value, line)
	}
	return l.addCut(masked, value, line)
}

// addCut adds the parts of a prefix that --except does not cover. It is separate from addPrefix,
// where its range-over-func loop would allocate for every line.
func (l *list) addCut(p netip.Prefix, value []byte, line int) error {
	l.excepted++
	first := true
	for part := range l.except.cut(p) {
		if !first {
			if err := l.expand(1, line); err != nil {
				return err
			}
		}
		if err := l.addPart(part, value, line); err != nil {
			return err
		}
		first = false
	}
	return nil
}

// addPart adds the key of a prefix. If the map is not an LPM trie, it adds one key for each address
// in the prefix.
func (l *list) addPart(p netip.Prefix, value []byte, line int) error {
	f := l.format
	_, coversMember := l.members.overlap(p)
	l.spellings.addresses = true
	if f.Shape.Type == mapwatch.TypeLPMTrie || p.IsSingleIP() {
		l.hostKey = f.Declared.AppendPrefix(l.hostKey[:0], p, &f.Shape)
		err := l.addHost(l.hostKey, value, line)
		if err == nil && coversMember && value != nil {
			l.noteMember(p, line)
		}
		return err
	}
	if coversMember && value != nil {
		l.doubts.add(doubtMember, line, f.covering(p))
	}
	hostBits := p.Addr().BitLen() - p.Bits()
	repeated := false
	if hostBits >= minWideBits {
		repeated = l.wide.add(p, value)
		if l.refused {
			return nil
		}
	}
	if err := l.expand(1<<hostBits-1, line); err != nil || repeated {
		return err
	}
	for a := p.Addr(); p.Contains(a); a = a.Next() {
		l.hostKey = f.Declared.AppendPrefix(l.hostKey[:0], netip.PrefixFrom(a, a.BitLen()), &f.Shape)
		if err := l.addHost(l.hostKey, value, line); err != nil {
			return err
		}
	}
	return nil
}

// noteMember records that the key that was added last covers the address of a member. In a single put,
// that may be an allow rule. A list is doubtful, unless it is a dump or the map has that rule already.
func (l *list) noteMember(p netip.Prefix, line int) {
	if l.isPut {
		l.warnings.add(warnMember, line, l.format.covering(p))
		return
	}
	if l.wasRead() {
		return
	}
	i := l.last
	l.questions = append(l.questions, func(it Iteration) {
		if it.State.PreviewEdit(l.key(i), l.content(i)) != reconcile.EffectRenewed {
			l.doubts.add(doubtMember, line, l.format.covering(p))
		}
	})
}

// expand counts further keys of one line against the limit of lines, before they are made.
func (l *list) expand(keys, line int) error {
	if line+l.expanded+keys > maxLines {
		return errExpanded
	}
	l.expanded += keys
	return nil
}

// widePrefixes holds the wide prefixes of a list, for a map of single addresses. A list expands each
// of them once, and none after it is refused: its renewal then searches the map's entries instead.
type widePrefixes struct {
	set   map[netip.Prefix]bool
	value []byte // value is the list's value in host form.
}

// add reports whether p was added before. It keeps no more prefixes than an accepted list can have.
func (w *widePrefixes) add(p netip.Prefix, value []byte) (repeated bool) {
	if w.set == nil {
		w.set = make(map[netip.Prefix]bool)
		w.value = value
	}
	repeated = w.set[p]
	if len(w.set) < maxLines>>minWideBits {
		w.set[p] = true
	}
	return repeated
}

// inWide reports whether a wide prefix of the list covers a key in host form.
func (l *list) inWide(key []byte) bool {
	a, _ := netip.AddrFromSlice(key)
	if l.format.Declared.Kind == keytext.IPv4HostOrder {
		a, _ = netip.AddrFromSlice(binary.BigEndian.AppendUint32(nil, binary.NativeEndian.Uint32(key)))
	}
	for hostBits := minWideBits; hostBits <= maxExpandedBits; hostBits++ {
		if p, _ := a.Prefix(a.BitLen() - hostBits); l.wide.set[p] {
			return true
		}
	}
	return false
}
