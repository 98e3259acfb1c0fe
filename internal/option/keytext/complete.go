package keytext

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// ErrFamily means that a text is an IPv4 address and the map's keys have the size of IPv6
// addresses, or the reverse.
var ErrFamily = errors.New("the map's keys are of the other address family: name the map for this family")

// lengthBytes is the size of the prefix length with which the key of an LPM trie begins.
const lengthBytes = 4

// appendTyped parses a text that must name exactly one key, and appends that key to dst. untyped
// means that the text is a decimal number for a key without a type. The caller handles IP addresses.
func (d Declaration) appendTyped(dst []byte, text string, shape *mapwatch.Shape, by *layout.Layout) (longer []byte, untyped bool, err error) {
	keys, err := parse(text, *shape, *by)
	if err != nil {
		if explained := explainAddress(text); addressBytes(shape) > 0 && explained != nil {
			return nil, false, explained
		}
		return nil, false, err
	}
	if keys.Exact() == nil {
		return nil, false, errors.New("it stands for several keys, and a write needs exactly one: give every field in full")
	}
	if d.Kind != "" { // The declaration says that the key is no plain number.
		keys.number = nil
	}
	key, err := onlyReading(keys)
	if err != nil {
		return nil, false, err
	}
	return append(dst, key...), keys.untyped, CheckRange(key, shape)
}

// addressBytes returns the size of the IP addresses that fit a map's keys, or 0 if none fit.
func addressBytes(shape *mapwatch.Shape) int {
	size := shape.KeyBytes
	if shape.Type == mapwatch.TypeLPMTrie {
		size -= lengthBytes
	}
	if size != 4 && size != 16 || shape.IsArray() {
		return 0
	}
	return size
}

// explainAddress says what is wrong with a text that begins like an IP address, or has columns. It
// returns nil for other texts.
func explainAddress(text string) error {
	first := text
	if end := strings.IndexAny(text, " \t,|/-"); end >= 0 {
		first = text[:end]
	}
	if _, err := netip.ParseAddrPort(first); err == nil || ParsePrefix(strings.Trim(first, `"`)).IsValid() {
		return errors.New("want one address or prefix, such as 192.0.2.1 or 192.0.2.0/24: choose one of several columns with 'load --column', remove ports, and convert ranges and netmasks")
	}
	if strings.ContainsAny(text, "\t,|") && !strings.ContainsAny(text, "={") {
		return errors.New("this looks like a row of a table: choose the column of the keys with 'load --column'")
	}
	if filter := addressFilter(text); filter != "" {
		return fmt.Errorf("this looks like a row of another tool's table: extract the keys, such as with awk '%s'", filter)
	}
	if !strings.Contains(first, ".") || strings.Trim(first, "0123456789.") != "" {
		return nil
	}
	if slices.ContainsFunc(strings.Split(first, "."), func(part string) bool { return len(part) > 1 && part[0] == '0' }) {
		return errors.New("the address has leading zeros, which some programs read as octal: remove them")
	}
	return errors.New("this is no IPv4 address: want four numbers up to 255, such as 192.0.2.1")
}

// namedWord matches a word such as key=192.0.2.1 in HAProxy's 'show table'.
var namedWord = regexp.MustCompile(`^(\w+=)?(.*)`)

// addressFilter returns an awk program that prints the first address of rows like this one. It
// returns "" if the row has no address after its first word, or begins like the members of a struct.
func addressFilter(row string) string {
	words := strings.Fields(row)
	if len(words) < 2 || strings.ContainsAny(words[0], "={") {
		return ""
	}
	for i, word := range words {
		parts := namedWord.FindStringSubmatch(word)
		switch name, value := parts[1], parts[2]; {
		case !ParsePrefix(value).IsValid():
		case name == "":
			return fmt.Sprintf("!/^#/ {print $%d}", i+1)
		default:
			return fmt.Sprintf(`sub(/^%s/, "", $%d) {print $%[2]d}`, name, i+1)
		}
	}
	return ""
}

// ParsePrefix parses an IP address with or without a prefix length, and returns an invalid Prefix
// for any other text. In an IPv4-mapped address (::ffff:a.b.c.d), a length of up to 32 counts from
// the start of the IPv4 part.
func ParsePrefix(text string) (prefix netip.Prefix) {
	if !strings.Contains(text, "/") {
		if address, err := netip.ParseAddr(text); err == nil && address.Zone() == "" {
			prefix = netip.PrefixFrom(address, address.BitLen())
		}
		return prefix
	}
	prefix, _ = netip.ParsePrefix(text)
	if prefix.Addr().Is4In6() && prefix.Bits() <= 32 {
		prefix = netip.PrefixFrom(prefix.Addr(), 96+prefix.Bits())
	}
	return prefix
}

// unmapped returns the IPv4 prefix for which an IPv4-mapped prefix stands, and other prefixes as they
// are. ::ffff:0:0/96 stays, because lists of unroutable IPv6 networks have it, and do not mean all of IPv4.
func unmapped(p netip.Prefix) netip.Prefix {
	if p.Addr().Is4In6() && p.Bits() > 96 {
		return netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p
}

// CheckRange returns an error if the kernel would refuse a key of the right size: an index or a
// prefix length is too large.
func CheckRange(key []byte, shape *mapwatch.Shape) error {
	what := "index"
	most := shape.MaxEntries - 1
	if shape.Type == mapwatch.TypeLPMTrie {
		what = "prefix length"
		most = 8 * (len(key) - lengthBytes)
	} else if !shape.IsArray() {
		return nil
	}
	if n := binary.NativeEndian.Uint32(key); int64(n) > int64(most) {
		return fmt.Errorf("its %s is %d: want at most %d", what, n, most)
	}
	return nil
}

// Value parses a value of the given size, in any form that Parse accepts. Fields that the text
// omits are zero.
func Value(text string, size int, by layout.Layout) ([]byte, error) {
	values, err := ParseValues(text, size, by)
	switch {
	case strings.TrimSpace(text) == "":
		return nil, fmt.Errorf("it is empty: give its fields, or %s in hex", phrase.Count(size, "byte"))
	case err != nil:
		return nil, err
	case values.Exact() == nil && strings.Contains(text, "/"):
		return nil, errors.New("a prefix or a mask stands for several values: give every field in full")
	}
	return onlyReading(values)
}

// onlyReading returns the bytes of k if its text was unambiguous or a decimal number, or else an
// error that lists the possible readings.
func onlyReading(k Keys) ([]byte, error) {
	if k.number != nil {
		return k.number, nil
	}
	if len(k.readings) == 1 {
		return k.first(), nil
	}
	var choices []string
	for _, r := range k.readings {
		choice := spell(r.key, &k.by)
		if k.by.Known() {
			choice += " (" + k.by.Format(r.key) + ")"
		}
		choices = append(choices, choice)
	}
	return nil, fmt.Errorf("it can be %s: give the one that you mean in that form", strings.Join(choices, " or "))
}
