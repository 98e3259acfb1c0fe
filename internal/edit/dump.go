package edit

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"

	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/internal/schema"
)

// dumpedEntry is the part of an inspect.Entry that a restore needs.
type dumpedEntry struct {
	Key          string `json:"key"`
	Value        string `json:"value"`
	KeyText      string `json:"key_text"`
	KeyAs        string `json:"key_as"`
	ValueText    string `json:"value_text"`
	Deleted      bool   `json:"deleted"`
	SharedKey    string `json:"shared_key"`
	SharedValue  string `json:"shared_value"`
	SharedFields string `json:"shared_fields"`
}

// isDump reports whether a file begins with an entry in JSON. A brace alone is not enough, because
// a key in a list may be in braces too.
func isDump(head string) bool {
	return regexp.MustCompile(`^\[?\s*\{[^{]*"(map|key)"\s*:\s*"`).MatchString(head)
}

// readDump reads the output of 'dump -o json', even if jq has indented it or turned it into an array.
func (l *list) readDump(in *lines, array bool) error {
	switch {
	case l.format.hasWindows():
		return errors.New("the map has 'count since' fields, which a dump does not hold: load a list of its keys instead")
	case len(l.counters) > 0 && !l.setsCounters:
		return errors.New("the map has count fields: add --counters to set them to the dump's numbers, or load a list of its keys")
	}
	malformed := func(err error) error {
		return fmt.Errorf("the dump is damaged or incomplete (%w): want the output of 'mapgossip dump -o json'", err)
	}
	decoder, fingerprint := json.NewDecoder(in), l.format.Fields.Fingerprint()
	if array {
		_, _ = decoder.Token() // The caller has seen the bracket.
	}
	for decoder.More() {
		var e dumpedEntry
		if err := decoder.Decode(&e); err != nil {
			return malformed(err)
		}
		if e.Deleted {
			continue
		}
		if err := l.addDumped(&e, fingerprint, in.number); err != nil {
			return fmt.Errorf("key %q: %w", keytext.Shorten(e.Key), err)
		}
	}
	if array {
		if _, err := decoder.Token(); err != nil {
			return malformed(err)
		}
	}
	if _, err := decoder.Token(); err != io.EOF {
		return malformed(errors.New("text follows its last entry"))
	}
	return nil
}

// addDumped adds one entry of a dump. fingerprint identifies the map's current fields.
func (l *list) addDumped(e *dumpedEntry, fingerprint string, line int) error {
	host := &l.format.Shape
	keyPart, err := l.readKey(e, line)
	if err != nil {
		return err
	}
	valuePart, err := l.readPart("value", e.Value, e.ValueText, host.ValueBytes, &l.format.Value, line)
	if err != nil {
		return err
	}
	mapTranslates := l.format.Fields.Translates()
	dumpTranslates := e.SharedFields != "" && (e.SharedKey != e.Key || e.SharedValue != e.Value)
	sameFields := e.SharedFields == fingerprint
	switch {
	case keyPart.moved() || valuePart.moved() || !sameFields && (keyPart.byName || valuePart.byName):
		return l.addConverted(e, keyPart, valuePart, sameFields, line)
	case sameFields && (mapTranslates || l.format.Fields.Subset() != nil):
		// The dump has the map's current fields, so its replicated bytes are used as they are.
		// addHost would refuse an element that the option "only" excludes, even if it is replicated
		// as the dependent of another element.
		key, value, err := l.decode(e.SharedKey, e.SharedValue, l.keyBytes, l.valueBytes)
		if err != nil {
			return err
		}
		s := l.format.Fields.Schema()
		if keyPart.Now != nil && !schema.Agree(&s.Key, keyPart.Now, key) || valuePart.Now != nil && !schema.Agree(&s.Value, valuePart.Now, value) {
			l.doubts.add(doubtShared, line, quoted("the entry with the key", e.Key))
		}
		return l.add(key, value, line)
	case mapTranslates && e.SharedFields == "":
		return errors.New("the map has translated fields, and the dump has only one host's times and numbers for them: make a new dump with an agent of this version")
	case !sameFields && (mapTranslates || dumpTranslates):
		return errors.New("the dump was made with other settings of fields or only: give the map those settings, or make a new dump")
	}
	key, value, err := l.decode(e.Key, e.Value, host.KeyBytes, host.ValueBytes)
	if err != nil {
		return err
	}
	return l.addHost(key, value, line)
}

// decode converts a key and a value from hex, and checks them.
func (l *list) decode(keyText, valueText string, keyBytes, valueBytes int) (key, value []byte, err error) {
	key, keyErr := hex.DecodeString(keyText)
	value, valueErr := hex.DecodeString(valueText)
	if keyErr != nil || valueErr != nil || len(key) != keyBytes || len(value) != valueBytes {
		return nil, nil, l.errSizes(keyBytes, valueBytes)
	}
	l.format.Shape.Canonicalize(key)
	return key, value, keytext.CheckRange(key, &l.format.Shape)
}
