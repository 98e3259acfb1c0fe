package edit

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
)

// This file tells typed JSON from a dump in hex, and both from a list. Release 0.7.0 has read typed
// JSON only with Options.Typed, so a file counts as typed only if that release has refused it.

const doubtHexOrTyped keytext.Doubt = "it has one meaning as typed JSON and another one as a dump in hex: add --typed (typed=1) for the first, or --allow=hex for the second"

var (
	// dumpStart needs a member, because a key in a list may be in braces, too.
	dumpStart = regexp.MustCompile(`^\[?\s*\{[^{]*"(map|key)"\s*:\s*"|^\[\s*\]$`)
	// hexDumpStart matches an entry that has "map" before any nested object, as no typed entry has.
	hexDumpStart = regexp.MustCompile(`^\[?\s*\{[^{}]*"map"\s*:\s*"`)
	typedStart   = regexp.MustCompile(`^\[?[\s\p{Z}]*\{[\s\p{Z}]*"(key|value|deleted|node|time|expires|logical|found|pending|evicted|kernel)"\s*:`)
)

// isJSON reports whether a file that begins with head has entries in JSON.
func (l *list) isJSON(head string, o Options) bool {
	if dumpStart.MatchString(head) {
		return true
	}
	if o.Column != "" || !typedStart.MatchString(head) || bpftoolTyped.MatchString(head) {
		return false
	}
	// The key of a list may be a struct whose members have the names of an entry's.
	first, _, _ := strings.Cut(strings.ReplaceAll(head, "\r", "\n"), "\n")
	first = trimInvisible(withoutComment(first))
	listHasValue := !o.Delete && (o.Value != "" || l.format.DefaultValue != "")
	return !listHasValue || !strings.Contains(first, `"`) || !l.isKey(first)
}

// A jsonForm is the way in which a file has its keys and values.
type jsonForm int

const (
	formUnknown jsonForm = iota
	formHex
	formTyped
)

// readJSON reads typed entries, or the output of 'dump -o json'. Unless the options say which, the
// first entry that is no tombstone decides. fallback is Options.Value in host form.
func (l *list) readJSON(in *lines, o Options, fallback []byte) error {
	typed := l.newTypedReader(fallback, o.Delete)
	fingerprint := l.format.Fields.Fingerprint()
	form := formUnknown
	if o.Typed || o.Delete {
		form = formTyped
	}
	// Without -j, bpftool prints JSON, too, but with ports and addresses as numbers in host order.
	ofBpftool := bpftoolTyped.MatchString(in.head())
	malformed := func(err error) error {
		switch form {
		case formHex:
			return damagedDump(err)
		case formTyped:
			return notTyped(err)
		}
		return fmt.Errorf("the JSON is damaged or incomplete (%w): want entries, one after the other or in an array", err)
	}
	return l.eachObject(in, malformed, func(text []byte, line int) error {
		if form == formUnknown {
			var err error
			form, err = l.formOf(text, typed.types, line)
			switch {
			case err != nil:
				return malformed(err)
			case form == formTyped && ofBpftool:
				return errBpftoolPlain
			case form == formHex && fallback != nil:
				return errDumpHasValues
			case form == formHex:
				if err := l.checkTakesDump(); err != nil {
					return err
				}
			}
		}
		switch form {
		case formHex:
			return l.addDumpedJSON(text, fingerprint, line)
		case formTyped:
			return typed.add(text, line)
		}
		return nil
	})
}

var errDumpHasValues = errors.New("the file is a dump, which has its own values: leave out --value")

// formOf returns the form of a file that begins with this entry. A tombstone may leave it unknown.
func (l *list) formOf(text []byte, types *keytext.Types, line int) (jsonForm, error) {
	var e struct {
		Key, Value, Node, Time json.RawMessage
		Deleted                bool
		Map                    json.RawMessage
		KeyText                json.RawMessage `json:"key_text"`
		KeyAs                  json.RawMessage `json:"key_as"`
		ValueText              json.RawMessage `json:"value_text"`
		SharedKey              json.RawMessage `json:"shared_key"`
	}
	if err := json.Unmarshal(text, &e); err != nil {
		return formUnknown, err
	}
	key, value := hexIn(e.Key), hexIn(e.Value)
	shape := &l.format.Shape
	switch {
	case e.Map != nil || e.KeyText != nil || e.KeyAs != nil || e.ValueText != nil || e.SharedKey != nil:
		return formHex, nil
	case e.Deleted:
		listed := e.Node != nil && e.Time != nil && keytext.IsNull(e.Value)
		if !listed && len(key) != shape.KeyBytes {
			l.noteDeleted(e.Key, line)
		}
		return formUnknown, nil
	case key == nil || value == nil:
		return formTyped, nil
	}
	// Both strings are hex, but they may also be wide integers or texts as a typed read prints them.
	typedKey, keyErr := types.ParseKey(e.Key)
	typedValue, valueErr := types.ParseValue(e.Value)
	printed := keyErr == nil && valueErr == nil && typedKey.Bytes != nil && typedValue.Bytes != nil
	fits := len(key) == shape.KeyBytes && len(value) == shape.ValueBytes
	if printed && !fits {
		return formTyped, nil
	}
	if printed && (!bytes.Equal(key, typedKey.Bytes) || !bytes.Equal(value, typedValue.Bytes)) {
		l.doubts.add(doubtHexOrTyped, line, func() string { return "the entry with the key " + keytext.Shorten(string(e.Key)) })
	}
	return formHex, nil
}

// hexIn returns the bytes of a JSON string of hex digits, and nil for any other value.
func hexIn(member json.RawMessage) []byte {
	var digits string
	if json.Unmarshal(member, &digits) != nil || digits == "" {
		return nil
	}
	b, err := hex.DecodeString(digits)
	if err != nil {
		return nil
	}
	return b
}
