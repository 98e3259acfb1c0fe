package edit

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/mapgossip/mapgossip/internal/inspect"
	"github.com/mapgossip/mapgossip/internal/keytext"
)

// MaxEntryBytes is the size of the largest input of DecodeEntry that a server should accept.
const MaxEntryBytes = maxLineBytes

// newTypedDecoder returns a decoder of inspect.TypedChange, so that a write takes whatever a typed read
// has returned. It refuses other members: a misspelled "value" would write the map's default, and the
// hex of a dump would pass for decimal numbers.
func newTypedDecoder(from io.Reader) *json.Decoder {
	decoder := json.NewDecoder(from)
	decoder.DisallowUnknownFields()
	return decoder
}

func notTyped(err error) error {
	return fmt.Errorf(`the body is no typed entry (%w): want {"key": …, "value": …}, as a read with typed=1 returns it`, err)
}

// DecodeEntry reads the one entry that is the body of a put or a delete.
func DecodeEntry(body io.Reader) (inspect.TypedEntry, error) {
	var c inspect.TypedChange
	decoder := newTypedDecoder(body)
	if err := decoder.Decode(&c); err != nil {
		return c.TypedEntry, notTyped(err)
	}
	if _, err := decoder.Token(); err != io.EOF {
		return c.TypedEntry, errors.New("text follows the entry in the body: send one entry, or use load for several")
	}
	return c.TypedEntry, nil
}

// readTyped reads typed entries, one after the other or in an array. Like a dump, they may include
// tombstones, which are skipped. fallback is the value of entries without one, or nil.
func (l *list) readTyped(in *lines, fallback []byte) error {
	f := l.format
	types := &keytext.Types{Shape: f.Shape, Key: f.Key, Value: f.Value, Declared: f.Declared}
	decoder, array := newTypedDecoder(in), strings.HasPrefix(in.head(), "[")
	if array {
		_, _ = decoder.Token() // It is the bracket.
	}
	for number := 1; decoder.More(); number++ {
		var c inspect.TypedChange
		err := decoder.Decode(&c)
		if err != nil {
			err = notTyped(err)
		} else if !c.Deleted {
			err = l.addTyped(types, &c.TypedEntry, fallback, in.number)
		}
		if err != nil && array { // An array may have all its entries in one line.
			err = fmt.Errorf("entry %d: %w", number, err)
		}
		if err != nil {
			return err
		}
	}
	if array {
		if _, err := decoder.Token(); err != nil {
			return notTyped(err)
		}
	}
	if _, err := decoder.Token(); err != io.EOF {
		return notTyped(errors.New("text follows the last entry"))
	}
	return nil
}

func (l *list) addTyped(types *keytext.Types, e *inspect.TypedEntry, fallback []byte, line int) error {
	key, err := types.ParseKey(e.Key)
	if err != nil {
		return err
	}
	given, err := types.ParseValue(e.Value)
	value := given.Bytes
	switch {
	case err != nil || value != nil:
	case given.Text != "":
		value, err = l.value(given.Text)
	case fallback != nil:
		value = fallback
	case l.format.DefaultValue != "":
		value, err = l.value(l.format.DefaultValue)
	default:
		err = fmt.Errorf("key %s has no value: give each entry one", keytext.Shorten(string(e.Key)))
	}
	if err != nil {
		return err
	}
	if key.Bytes == nil {
		return l.addText(key.Text, value, line)
	}
	if err := l.addHost(key.Bytes, value, line); err != nil {
		return fmt.Errorf("key %s: %w", keytext.Shorten(string(e.Key)), err)
	}
	return nil
}
