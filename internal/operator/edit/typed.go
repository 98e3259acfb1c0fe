package edit

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/mapgossip/mapgossip/internal/operator/inspect"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/text/quickjson"
)

// MaxEntryBytes is the size of the largest input of DecodeEntry that a server should accept. An entry
// of a load may have as much, and more if the map's elements are large.
const MaxEntryBytes = maxLineBytes

// decodeTyped reads an inspect.TypedChange, so that a write takes whatever a typed read has returned.
// It refuses other members: a misspelled "value" would write the map's default, and the hex of a dump
// would pass for decimal numbers.
func decodeTyped(text []byte) (*inspect.TypedEntry, error) {
	var c inspect.TypedChange
	if err := quickjson.UnmarshalKnown(text, &c); err != nil {
		return nil, notTyped(err)
	}
	return &c.TypedEntry, nil
}

func notTyped(err error) error {
	return fmt.Errorf(`the input is no typed entry (%w): want {"key": …, "value": …}, as a read with typed=1 returns it`, err)
}

// DecodeEntry reads the one entry that is the body of a put or a delete.
func DecodeEntry(body io.Reader) (inspect.TypedEntry, error) {
	var text json.RawMessage
	decoder := json.NewDecoder(body)
	if err := decoder.Decode(&text); err != nil {
		return inspect.TypedEntry{}, notTyped(err)
	}
	if text[0] == '[' {
		return inspect.TypedEntry{}, errors.New("the body is an array: send several entries to load, and several deletes to load?delete=1")
	}
	e, err := decodeTyped(text)
	if err != nil {
		return inspect.TypedEntry{}, err
	}
	if _, err := decoder.Token(); err != io.EOF {
		return inspect.TypedEntry{}, errors.New("text follows the entry in the body: send one entry, or use load for several")
	}
	return *e, nil
}

type sourceKey struct{}

// WithSource returns a context for the Put or Delete of texts that were made from this entry in JSON. The entry
// shows what the texts cannot: which members it names, and whether a read has returned it.
func WithSource(ctx context.Context, e *inspect.TypedEntry) context.Context {
	return context.WithValue(ctx, sourceKey{}, e)
}

func sourceOf(ctx context.Context) *inspect.TypedEntry {
	e, _ := ctx.Value(sourceKey{}).(*inspect.TypedEntry)
	return e
}

// wasRead reports whether the latest entry is one that a read has returned, perhaps with changes.
func (l *list) wasRead() bool {
	return l.source != nil && l.source.Node != "" && !l.source.Time.IsZero()
}

const doubtDeleted keytext.Doubt = `a load does not delete an entry with "deleted": leave the entry out, or send it to delete, or to load?delete=1`

func (l *list) noteDeleted(key json.RawMessage, line int) {
	l.doubts.add(doubtDeleted, line, func() string { return "key " + keytext.Shorten(string(key)) })
}

// typedReader adds typed entries to a list.
type typedReader struct {
	*list
	types         *keytext.Types
	fallback      []byte // fallback is the value of entries without one, or nil.
	fallbackGiven []byte // fallbackGiven is list.given for fallback.
	deletes       bool   // deletes is Options.Delete.
}

func (l *list) newTypedReader(fallback []byte, deletes bool) *typedReader {
	f := l.format
	r := &typedReader{list: l, fallback: fallback, fallbackGiven: l.given, deletes: deletes}
	r.types = &keytext.Types{Shape: f.Shape, Key: f.Key, Value: f.Value, Declared: f.Declared}
	return r
}

// add adds one object. It skips a tombstone, which is doubtful unless it is as a listing has it.
func (r *typedReader) add(text []byte, line int) error {
	c, err := decodeTyped(text)
	if err != nil {
		return err
	}
	r.source = c
	if c.Deleted && !r.deletes {
		if !r.wasRead() || !keytext.IsNull(c.Value) {
			r.noteDeleted(c.Key, line)
		}
		return nil
	}
	key, err := r.types.ParseKey(c.Key)
	if err != nil {
		return err
	}
	if r.deletes {
		return r.addDelete(key, c, line)
	}
	value, err := r.valueIn(c)
	if err != nil {
		return err
	}
	if err := r.addKey(key, c, value, line); err != nil {
		return err
	}
	r.noteExpires(line)
	r.notePorts(line)
	return nil
}

// addDelete limits the keys, because each one gets a tombstone on all hosts, even if it is absent.
func (r *typedReader) addDelete(key keytext.Input, e *inspect.TypedEntry, line int) error {
	if err := r.addKey(key, e, nil, line); err != nil {
		return err
	}
	r.notePorts(line)
	most := r.format.Shape.MaxEntries
	if r.len() > most {
		return fmt.Errorf("the batch has more keys than the map's max_entries of %d: split it", most)
	}
	return nil
}

// valueIn returns the value of an entry in host form.
func (r *typedReader) valueIn(e *inspect.TypedEntry) ([]byte, error) {
	given, err := r.types.ParseValue(e.Value)
	switch {
	case err != nil:
		return nil, err
	case given.Bytes != nil:
		r.noteMembers("", given.Bytes)
		return given.Bytes, nil
	case given.Text != "":
		return r.value(given.Text)
	case r.fallback != nil:
		r.given = r.fallbackGiven
		return r.fallback, nil
	case r.format.DefaultValue != "":
		return r.value(r.format.DefaultValue)
	}
	return nil, fmt.Errorf("key %s has no value: give each entry one", keytext.Shorten(string(e.Key)))
}

// addKey adds the key of e. value is in host form, or nil for a delete.
func (r *typedReader) addKey(key keytext.Input, e *inspect.TypedEntry, value []byte, line int) error {
	if key.Bytes == nil {
		return r.addText(key.Text, value, line)
	}
	if err := r.addHost(key.Bytes, value, line); err != nil {
		return fmt.Errorf("key %s: %w", keytext.Shorten(string(e.Key)), err)
	}
	return nil
}
