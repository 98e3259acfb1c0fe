package inspect

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

// This file splits the text of a filter into terms, and says what each term can mean.

var (
	// termToken matches quoted text, a bracket, or the start of a term with its separator.
	termToken = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|[\[\]{}]|[,\s]+[A-Za-z_][\w.]*\s*=`)
	// termName matches the NAME= with which a term begins.
	termName = regexp.MustCompile(`^([A-Za-z_][\w.]*)\s*=`)
	// maskedTexts matches what Narrow writes for a term.
	maskedTexts = regexp.MustCompile(`^(0x[[:xdigit:]]+/0x[[:xdigit:]]+\|?)+$`)
)

// termsOf returns the terms of a filter, at least one.
func termsOf(text string, t *keytext.Types) []string {
	if isName(text, t) {
		return []string{strings.TrimSpace(text)}
	}
	return split(text)
}

// split cuts a text before each NAME= that is outside quotes and brackets. It returns at least one term.
func split(text string) (terms []string) {
	text = strings.TrimSpace(text)
	from, depth := 0, 0
	add := func(to int) {
		if term := strings.Trim(text[from:to], ", \t\r\n\f"); term != "" {
			terms = append(terms, term)
		}
		from = to
	}
	for _, at := range termToken.FindAllStringIndex(text, -1) {
		switch text[at[0]] {
		case '"':
		case '[', '{':
			depth++
		case ']', '}':
			depth--
		default:
			if depth == 0 {
				add(at[0])
			}
		}
	}
	add(len(text))
	if len(terms) == 0 {
		return []string{text}
	}
	return terms
}

// isName reports whether a text is a key without fields. Such a key may contain an equals sign.
func isName(text string, t *keytext.Types) bool {
	_, err := t.Declared.Parse(strings.TrimSpace(text), t.Shape, t.Key)
	hasNoFields := len(t.Key.Fields) == 0 || t.Declared.Kind == keytext.Text
	return err == nil && hasNoFields && !IsMoreThanKey(text, t)
}

// IsMoreThanKey reports whether a filter has a term that names the key, the value, or a field that only
// the value has. Such a filter is not a key, even in a map whose keys may be any text.
func IsMoreThanKey(text string, t *keytext.Types) bool {
	return slices.ContainsFunc(split(text), func(term string) bool {
		named := termName.FindStringSubmatch(term)
		if named == nil || hasField(&t.Key, named[1]) {
			return false
		}
		return sideOf(named[1]) != "" || hasField(&t.Value, named[1])
	})
}

// sideOf returns "key" or "value" if a term's name begins with that word, or else nothing.
func sideOf(name string) string {
	side, _, _ := strings.Cut(name, ".")
	if side != "key" && side != "value" {
		return ""
	}
	return side
}

// A meaning is a text for the key or for the value.
type meaning struct {
	text    string
	ofValue bool
}

// meaningsOf returns the meanings of a term, the likeliest first. It returns at least one, or an error.
func meaningsOf(term string, t *keytext.Types) (meanings []meaning, err error) {
	named := termName.FindStringSubmatch(term)
	if named == nil {
		meanings = append(meanings, meaning{text: term})
		// An address has colons too, so the type must read the text as fields.
		if _, _, err := t.Value.ParsePattern(term); err == nil && len(t.Value.Fields) > 0 && strings.ContainsAny(term, "=:") {
			meanings = append(meanings, meaning{term, true})
		}
		return meanings, nil
	}
	name := named[1]
	if hasField(&t.Key, name) || isName(term, t) {
		meanings = append(meanings, meaning{text: term})
	}
	if side := sideOf(name); side != "" {
		rest := strings.TrimSpace(term[len(side):])[1:]
		if rest == "" {
			return meanings, fmt.Errorf("%s has nothing after it: 'mapgossip dump --help' says how to write a filter", term)
		}
		meanings = append(meanings, meaning{rest, side == "value"})
	}
	if hasField(&t.Value, name) {
		meanings = append(meanings, meaning{term, true})
	}
	switch {
	case len(meanings) > 0:
		return meanings, nil
	case t.Key.Known() || t.Value.Known():
		return nil, fmt.Errorf("the map has no field %s: its key has %s, and its value has %s", keytext.Shorten(name), fieldsOf(&t.Key), fieldsOf(&t.Value))
	}
	return []meaning{{text: term}}, nil // The parser of keys says that there are no types.
}

// hasField reports whether a path, such as a.b, begins with a field of the type.
func hasField(l *layout.Layout, path string) bool {
	for _, name := range layout.FieldNames(l) {
		if path == name || strings.HasPrefix(path, name+".") {
			return true
		}
	}
	return false
}

func fieldsOf(l *layout.Layout) string {
	if names := layout.FieldNames(l); len(names) > 0 {
		return strings.Join(names, ", ")
	}
	return "no fields"
}

// A valueParser is keytext.ParseValues or keytext.SearchValues.
type valueParser func(text string, size int, by layout.Layout) (keytext.Keys, error)

// parse returns the keys or the values that m matches.
func (m meaning) parse(t *keytext.Types, parseValues valueParser) (all keytext.Keys, err error) {
	texts := []string{m.text}
	if maskedTexts.MatchString(m.text) {
		texts = strings.Split(m.text, "|")
	}
	if !m.ofValue {
		return t.ParseKeys(texts)
	}
	for _, text := range texts {
		values, err := parseValues(text, t.Shape.ValueBytes, t.Value)
		if err != nil {
			return keytext.Keys{}, fmt.Errorf("value %q: %w", keytext.Shorten(text), err)
		}
		all = all.Or(values)
	}
	return all, nil
}

// Narrow returns a filter in which each term of text has only its likeliest meaning, as 'mapgossip
// dump' promises: a field of the key hides that of the value, and an address is a key. The result is
// in hex, because the command may have types that the agent cannot read.
func Narrow(text string, t *keytext.Types) (string, error) {
	var narrowed []string
	for _, term := range termsOf(text, t) {
		meanings, err := meaningsOf(term, t)
		if err != nil {
			return "", err
		}
		likeliest := meanings[0]
		matches, err := likeliest.parse(t, keytext.ParseValues)
		if err != nil {
			return "", err
		}
		side := "key="
		if likeliest.ofValue {
			side = "value="
		}
		readings := matches.Texts()
		for i, digits := range readings {
			if !strings.Contains(digits, "/") { // A search would also read plain digits as a number.
				readings[i] += "/0x" + strings.Repeat("f", len(digits)-len("0x"))
			}
		}
		narrowed = append(narrowed, side+strings.Join(readings, "|"))
	}
	return strings.Join(narrowed, " "), nil
}
