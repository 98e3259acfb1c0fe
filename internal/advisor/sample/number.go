package sample

import (
	"cmp"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Numbering says that a struct member of a map's elements holds the same number as a struct member
// of a table's rows.
type Numbering struct{ Element, Row code.Member }

// Numberings returns the struct members of a map's elements that may be row numbers of a table,
// because programs use them as the table's key or copy them from a row.
func Numberings(uses []code.Use, elements, table uint32, tableKeyBytes int) (all []Numbering) {
	for _, u := range uses {
		isTableKey := u.Map == table && u.Key && u.Bytes == tableKeyBytes
		isFromElementValue := u.From.Map == elements && !u.From.Key
		switch {
		case u.Does != code.Copies || !slices.Contains([]int{1, 2, 4, 8}, u.Bytes):
		case isTableKey && isFromElementValue:
			all = append(all, Numbering{u.From, u.Member})
		case u.Map == elements && u.From.Map == table && !u.From.Key:
			all = append(all, Numbering{u.Member, u.From})
		}
	}
	return all
}

// largestNumber is the highest plausible row number. Larger values are taken for addresses or hashes.
const largestNumber = 1 << 20

// NumberIn proposes a field of the kind Number for a struct member that holds a row number of a
// table, such as a backend's index. With that field, the agent translates the number between hosts
// by the row's content, which Field.By names.
//
// The second result is false if the table's names or samples contradict such a field. The third is
// true if the field is safe as it is. Otherwise the user must check it, and Field.By may be the
// placeholder BYTES.
func (w *Watched) NumberIn(table *Watched, target string, n Numbering) (f Advised, is, complete bool) {
	f = w.suspect(n.Element, schema.Number, "programs select a row of that table by it, and each host may number its rows in another way")
	f.In = target
	f.By = cmp.Or(table.endpoint(), "BYTES")
	if w.locate(schema.Field{Name: f.Name, Kind: schema.Same}).Bytes != n.Element.Bytes {
		f.Name = n.Element.String()
		f.Bytes = ""
	}
	if !n.Row.Key {
		f.At = table.suspect(n.Row, schema.Number, "").Name
		f.By = "key"
		if hasWord(f.At, endpointWords) || !hasWord(f.At, "id index idx num number service svc") {
			return f, false, false
		}
	}
	number := func(m code.Member, key string, e *element) uint64 {
		return schema.NumberOf(m.Bytes).Load([]byte(leaf{at: m.At, bytes: m.Bytes, value: !m.Key}.of(key, string(e.last()))))
	}
	by, err := schema.CompileReference(f.By, table.Key, table.Value)
	isCheckable := err == nil && n.Row.Key && len(w.elements) >= FewElements
	// f.Bytes is empty if the struct member lies in a union, and the user must then check the field.
	complete = isCheckable && f.Bytes != ""
	rows := make(map[uint64]bool)
	contents := make(map[string]bool)
	for key, e := range table.elements {
		if number(n.Row, key, e) > largestNumber {
			return f, false, false
		}
		if !complete {
			continue
		}
		if content := string(by.Append(nil, []byte(key), e.last())); strings.Trim(content, "\x00") != "" {
			complete = !contents[content]
			rows[number(n.Row, key, e)], contents[content] = true, true
		}
	}
	for key, e := range w.elements {
		complete = complete && rows[number(n.Element, key, e)]
	}
	// The agent takes the number 0 for "no row" and does not translate it, so a table that uses row
	// 0 needs the user's check.
	return f, true, complete && !rows[0]
}

// endpoint returns the members of the value whose names suggest a server's address, port and
// protocol, joined by "+". It returns "" if no member is an address.
func (w *Watched) endpoint() string {
	var names []string
	for _, l := range leaves("value", w.Value, false) {
		if hasWord(l.name, endpointWords) && !hasWord(l.name, "src source local mac hw eth") {
			names = append(names, l.name)
		}
	}
	if !slices.ContainsFunc(names, func(name string) bool { return hasWord(name, addressWords) }) {
		return ""
	}
	return strings.Join(names, "+")
}

// hasWord reports whether a component of a struct member's name is one of the space-separated words.
func hasWord(name, words string) bool {
	parts := strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return r == '.' || r == '_' })
	return slices.ContainsFunc(strings.Fields(words), func(word string) bool { return slices.Contains(parts, word) })
}

const (
	addressWords  = "addr address daddr ip ipv4 ipv6 ip4 ip6 addr4 addr6"
	endpointWords = addressWords + " port dport proto protocol"
)
