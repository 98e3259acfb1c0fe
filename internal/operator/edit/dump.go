package edit

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/text/quickjson"
)

// dumpedEntry is the part of an inspect.Entry that a load reads.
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

	Time    dumpedTime `json:"time"`
	Expires dumpedTime `json:"expires"`
	savedVersion
}

// dumpedTime is zero for anything but a time, because releases have loaded dumps without reading it.
type dumpedTime time.Time

func (t *dumpedTime) UnmarshalJSON(text []byte) error {
	_ = (*time.Time)(t).UnmarshalJSON(text)
	return nil
}

// checkTakesDump returns an error if a dump in hex cannot restore the map with these options.
func (l *list) checkTakesDump() error {
	switch {
	case l.format.hasWindows():
		return errors.New("the map has 'count since' fields, which a dump does not hold: load a list of its keys instead")
	case len(l.counters) > 0 && !l.setsCounters:
		return errors.New("the map has count fields: add --counters to set them to the dump's numbers, or load a list of its keys")
	}
	return nil
}

func damagedDump(err error) error {
	return fmt.Errorf("the dump is damaged or incomplete (%w): want the output of 'mapgossip dump -o json'", err)
}

// addDumpedJSON adds one object of a dump, unless it is a tombstone.
func (l *list) addDumpedJSON(text []byte, fingerprint string, line int) error {
	var e dumpedEntry
	if err := quickjson.Unmarshal(text, &e); err != nil {
		return damagedDump(err)
	}
	if e.Deleted {
		if e.Value != "" {
			l.noteDeleted(json.RawMessage(e.Key), line)
		}
		return nil
	}
	l.source = &inspect.TypedEntry{Node: e.Node, Time: time.Time(e.Time), Expires: time.Time(e.Expires)}
	if err := l.addDumped(&e, fingerprint, line); err != nil {
		if !bytes.Contains(text, []byte(`"map"`)) {
			err = fmt.Errorf("%w; if the file is typed JSON, add --typed (typed=1)", err)
		}
		return fmt.Errorf("key %q: %w", keytext.Shorten(e.Key), err)
	}
	if e.KeepsVersion && e.ValueText == "" && l.format.DumpValue.Known() {
		l.doubts.add(doubtUntyped, line, quoted("the value", e.Value))
	}
	if err := l.noteVersion(e.savedVersion, time.Time(e.Time)); err != nil {
		return fmt.Errorf("key %q: %w", keytext.Shorten(e.Key), err)
	}
	l.noteExpires(line)
	return nil
}

// addDumped adds one entry of a dump. fingerprint identifies the map's current fields.
func (l *list) addDumped(e *dumpedEntry, fingerprint string, line int) error {
	host := &l.format.Shape
	keyPart, err := l.readKey(e, line)
	if err != nil {
		return err
	}
	valuePart, err := l.readPart("value", e.Value, e.ValueText, host.ValueBytes, &l.format.DumpValue, e.KeepsVersion, line)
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
		if keyPart.Now != nil && !s.Key.Agree(keyPart.Now, key) || valuePart.Now != nil && !s.Value.Agree(valuePart.Now, value) {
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
