package edit

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
)

// A dump has each key and value twice, in hex and as text, but not their types. The hex counts while it
// fits the map's layout. The text counts where the size or the places of the members show that the
// struct has changed.

const (
	doubtHexWins  keytext.Doubt = "the text contradicts the hex: edit both or remove the text, or edit the output of 'dump -o typed' instead"
	doubtTextWins keytext.Doubt = "the text contradicts the hex: if you have edited the hex, remove the text. If the map's type has changed since the dump, add --allow=text to load the text"
	doubtShared   keytext.Doubt = "it contradicts shared_key or shared_value: undo the edit, and edit the output of 'dump -o typed' instead"
)

// dumpedPart is a key or a value of a dump. Now is nil if the part fits the map in no way.
type dumpedPart struct {
	schema.Dumped
	byName bool // byName means that Now was read from the text.
	lossy  bool // lossy means that Now lacks a member of the text.
}

func (p *dumpedPart) moved() bool { return p.byName && !bytes.Equal(p.Now, p.Host) }

// readPart reads a key or a value for the map's layout. what is one of these two words. saved
// means that the agent has saved the entry, whose hex then is of a former layout.
func (l *list) readPart(what, digits, text string, size int, by *layout.Layout, saved bool, line int) (p dumpedPart, err error) {
	p.Host, err = hex.DecodeString(digits)
	if err != nil || digits == "" {
		return dumpedPart{}, nil // decode reports that, if the load needs these bytes.
	}
	fits := len(p.Host) == size
	if fits {
		p.Now = p.Host
		p.Places = []layout.Place{{Bytes: size}}
	}
	if text == "" || !by.Known() || by.Bytes != size {
		return p, nil
	}
	printed := by.Format(p.Host)
	if fits && printed == text {
		return p, nil
	}
	// Releases up to 0.7.0 printed global variables as padding. Such a text only repeats the hex.
	unnamed := layout.Layout{Kind: layout.Struct, Bytes: size}
	if fits && unnamed.Format(p.Host) == text {
		return p, nil
	}
	c, err := layout.Convert(*by, text)
	reshaped := saved || !fits || !layout.SameMembers(text, printed)
	isResized := len(c.Places) >= 2 && isRearranged(c.Bytes, p.Host)
	isRenumbered := fits && differsInEnums(&c, p.Host)
	switch {
	case fits && err == nil && bytes.Equal(c.Bytes, p.Host):
		p.Places = c.Places
		p.byName = reshaped
		return p, nil
	case fits && agrees(&c, p.Host) && err == nil && len(c.Gone) > 0: // A member was renamed.
		return p, nil
	case fits && agrees(&c, p.Host) && !saved, !reshaped && (err != nil || !isResized && !isRenumbered):
		l.doubts.add(doubtHexWins, line, func() string {
			if err != nil {
				return fmt.Sprintf("%s (%v)", quoted(what+"_text", text)(), err)
			}
			return quoted(what+"_text", text)()
		})
		return p, nil
	case err != nil:
		return p, fmt.Errorf("the %s is of another layout, and does not fit the map's type (%w): correct %[1]s_text in the dump, or remove the entry", what, err)
	case len(c.Places) == 0:
		return p, fmt.Errorf("the %s %s has no member of the map's type: check that the dump is of this map", what, keytext.Shorten(text))
	}
	if !reshaped { // An edit of the hex looks like renumbered enums, or like members of another size.
		l.doubts.add(doubtTextWins, line, quoted(what+"_text", text))
	}
	for _, name := range c.Gone {
		l.noteLeftOut(what + "." + name)
	}
	p.Now = c.Bytes
	p.Places = c.Places
	p.byName = true
	p.lossy = len(c.Gone) > 0
	return p, nil
}

// maxLeftOut limits the members that the report names, because a file may have any number of names.
const maxLeftOut = 32

func (l *list) noteLeftOut(member string) {
	member = keytext.Shorten(withoutIndexes(member))
	if len(l.leftOut) < maxLeftOut && !slices.Contains(l.leftOut, member) {
		l.leftOut = append(l.leftOut, member)
	}
}

// withoutIndexes turns legs[1].port into legs[].port.
func withoutIndexes(path string) string {
	var plain []byte
	for _, c := range []byte(path) {
		if c < '0' || c > '9' || !bytes.HasSuffix(plain, []byte("[")) {
			plain = append(plain, c)
		}
	}
	return string(plain)
}

// agrees reports whether each member that a text has filled has the same bits in b.
func agrees(c *layout.Conversion, b []byte) bool {
	for i, mask := range c.Given {
		if (c.Bytes[i]^b[i])&mask != 0 {
			return false
		}
	}
	return true
}

// differsInEnums reports whether a text agrees with b in all but the numbers of its enums.
func differsInEnums(c *layout.Conversion, b []byte) bool {
	others := slices.Clone(c.Bytes)
	for _, enum := range c.Enums {
		copy(others[enum.At:][:enum.Bytes], b[enum.At:])
	}
	return bytes.Equal(others, b)
}

// isRearranged reports whether a and b have the same bytes in any order, apart from those with which a
// number is extended. That holds if members have moved or changed their size, and hardly after an edit.
func isRearranged(a, b []byte) bool {
	var surplus [256]int
	for _, c := range a {
		surplus[c]++
	}
	for _, c := range b {
		surplus[c]--
	}
	return !slices.ContainsFunc(surplus[1:0xff], func(n int) bool { return n != 0 })
}

// readKey is readPart for a key, whose text may be in the form that the option "key" declares.
func (l *list) readKey(e *dumpedEntry, line int) (dumpedPart, error) {
	f := l.format
	if e.KeyAs == "" {
		return l.readPart("key", e.Key, e.KeyText, f.Shape.KeyBytes, &f.DumpKey, e.KeepsVersion, line)
	}
	text := e.KeyText
	declared := e.KeyAs
	if text == declared || !f.Key.Known() && f.Declared.Kind != "" && !f.Declared.Implied {
		text, declared = "", text
	}
	p, err := l.readPart("key", e.Key, text, f.Shape.KeyBytes, &f.DumpKey, e.KeepsVersion, line)
	switch {
	case err != nil || p.Host == nil || p.byName || f.Declared.Kind == "" || declared == "":
	case p.Now == nil:
		p.Now, _, err = f.Declared.Append(nil, declared, &f.Shape, &f.Key)
		if err == nil {
			p.Places = []layout.Place{{Bytes: len(p.Now)}}
			p.byName = true
		}
	case f.Declared.Format(p.Now) != declared && e.KeyText == declared:
		l.doubts.add(doubtHexWins, line, quoted("key_text", declared))
	}
	return p, err
}

// addConverted adds an entry of which a part was read by the names of its members.
func (l *list) addConverted(e *dumpedEntry, key, value dumpedPart, sameFields bool, line int) (err error) {
	f := l.format
	if key.Now == nil || value.Now == nil {
		return l.errSizes(f.Shape.KeyBytes, f.Shape.ValueBytes)
	}
	l.ofFormerLayout = true
	key.Now = f.Shape.Canonical(key.Now)
	if err := keytext.CheckRange(key.Now, &f.Shape); err != nil {
		return err
	}
	key.Shared, value.Shared = key.Host, value.Host
	if e.SharedFields != "" {
		var keyErr, valueErr error
		key.Shared, keyErr = hex.DecodeString(e.SharedKey)
		value.Shared, valueErr = hex.DecodeString(e.SharedValue)
		if keyErr != nil || valueErr != nil {
			return errors.New("want shared_key and shared_value in hex: check whether the dump is damaged")
		}
	}
	l.shared, err = f.Fields.AppendCarried(l.shared[:0], key.Dumped, value.Dumped, sameFields)
	if err != nil {
		return err
	}
	if key.lossy && l.has(l.shared[:l.keyBytes]) {
		return errors.New("without the members that the map's key lacks, it equals an earlier key: remove one of the two entries")
	}
	return l.add(l.shared[:l.keyBytes], l.shared[l.keyBytes:], line)
}

// errSizes is the error for an entry that has neither the bytes nor the texts that the map needs.
func (l *list) errSizes(keyBytes, valueBytes int) error {
	return fmt.Errorf("want a key of %d and a value of %s in hex: check that the dump is of this map. "+
		"Another layout is converted only if the dump has key_text and value_text, and the agent can read the map's types", keyBytes, phrase.Count(valueBytes, "byte"))
}
