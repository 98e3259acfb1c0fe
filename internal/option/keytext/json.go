package keytext

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Types converts the keys and values of one map, in host form, to JSON values and back.
//
// A key that the map declares is printed as Declaration.Format does, and other keys and values by
// their type. Without a type they are strings of 0x and hex, but the index of an array is a number.
//
// On input, a JSON number is always a number, and fills bytes without a type in host order. A string
// that is not the printed form of a value is a text, as in a command.
type Types struct {
	Shape      mapwatch.Shape
	Key, Value layout.Layout // Key and Value may be unknown.
	Declared   Declaration
	Dates      bool // Dates means that the reader wants time fields in RFC 3339, see TimedJSON.
}

// An Input is a key or a value from JSON. It has either the bytes, or a text that the parsers of
// texts must read.
type Input struct {
	Bytes []byte
	Text  string
}

// String returns a text that stands for the same key or value. Bytes have the form of bpftool, which
// has no second reading.
func (in Input) String() string {
	if in.Bytes != nil {
		return fmt.Sprintf("hex % x", in.Bytes)
	}
	return in.Text
}

// KeyJSON returns a key as a JSON value.
func (t *Types) KeyJSON(key []byte) json.RawMessage {
	switch text := t.Declared.Format(key); {
	case t.Declared.isPort() && json.Valid([]byte(text)):
		return json.RawMessage(text)
	case text != "":
		quoted, _ := json.Marshal(text) // Each string has a form in JSON.
		return quoted
	case t.Shape.IsArray():
		return printJSON(orNumber(&t.Key, len(key)), key)
	}
	return printJSON(&t.Key, key)
}

// ValueJSON returns a value as a JSON value.
func (t *Types) ValueJSON(value []byte) json.RawMessage { return printJSON(&t.Value, value) }

func printJSON(by *layout.Layout, b []byte) json.RawMessage {
	if !by.Known() || by.Bytes != len(b) {
		return fmt.Appendf(nil, `"0x%x"`, b)
	}
	return layout.AppendJSON(make([]byte, 0, 8*len(b)), by, b)
}

// orNumber returns by, or an integer in host order if by is unknown and an integer has that size.
func orNumber(by *layout.Layout, size int) *layout.Layout {
	if !by.Known() && slices.Contains([]int{1, 2, 4, 8}, size) {
		return &layout.Layout{Kind: layout.Int, Bytes: size}
	}
	return by
}

// ParseKeys returns the keys that match one of the texts, which are as for Declaration.Parse.
func (t *Types) ParseKeys(texts []string) (all Keys, err error) {
	for _, text := range texts {
		keys, err := t.Declared.Parse(text, t.Shape, t.Key)
		if err != nil {
			return Keys{}, fmt.Errorf("key %q: %w", Shorten(text), err)
		}
		all = all.Or(keys)
	}
	return all, nil
}

// IsNull reports whether a member of a JSON object is missing or null.
func IsNull(input json.RawMessage) bool { return len(input) == 0 || string(input) == "null" }

// ParseKey reads a key from a JSON value without blanks around it. The key must be complete.
func (t *Types) ParseKey(input json.RawMessage) (Input, error) {
	if IsNull(input) {
		return Input{}, errors.New(`the key is missing: want {"key": …, "value": …}`)
	}
	in, err := t.parseKey(input)
	if err != nil {
		return Input{}, fmt.Errorf("key %s: %w", Shorten(string(input)), err)
	}
	return in, nil
}

func (t *Types) parseKey(input json.RawMessage) (Input, error) {
	text, isString := stringOf(input)
	switch isCompound := input[0] == '{' || input[0] == '['; {
	case t.Declared.Kind == "" || isCompound:
	case isString:
		return Input{Text: text}, nil
	case t.Declared.isPort():
		key, is := t.Declared.read(string(input), &t.Shape)
		if !is {
			return Input{}, t.Declared.refusal(string(input))
		}
		return Input{Bytes: key}, nil
	default:
		return Input{}, fmt.Errorf("the map has key=%s: want a string", t.Declared.Kind)
	}
	in, whole, err := parseJSON(&t.Key, t.Shape.KeyBytes, input)
	if err != nil || in.Bytes == nil {
		return in, err
	}
	if !whole {
		return Input{}, errors.New("it stands for several keys, and a write needs exactly one: give every member")
	}
	// An address stays a text, because the parser of texts has doubts about addresses.
	if prefix, _ := t.Declared.ReadPrefix(text, &t.Shape); prefix.IsValid() && bytes.Equal(t.Declared.AppendPrefix(nil, prefix, &t.Shape), in.Bytes) {
		return Input{Text: text}, nil
	}
	t.Shape.Canonicalize(in.Bytes)
	return in, CheckRange(in.Bytes, &t.Shape)
}

// OfKeyJSON returns a doubt if a key in JSON has a number for a port whose byte order is open, or else "".
func (d Declaration) OfKeyJSON(input json.RawMessage, shape *mapwatch.Shape, by *layout.Layout) Doubt {
	if input[0] == '{' {
		return OfPorts(string(input), by)
	}
	if d.Kind == "" && mayBePort(string(input), Decimal(string(input), shape.KeyBytes), by) {
		return doubtPort
	}
	return ""
}

// ParseValue reads a value from a JSON value without blanks around it. Members that the input omits
// are zero. For a missing value, the result is the empty text. With times in words, it is a text for
// TimedValue.
func (t *Types) ParseValue(input json.RawMessage) (Input, error) {
	if IsNull(input) {
		return Input{}, nil
	}
	in, _, err := parseJSON(&t.Value, t.Shape.ValueBytes, input)
	if err != nil && t.Value.Known() {
		value, times, timedErr := layout.ParseJSONExcept(&t.Value, input, isTime)
		if len(times) > 0 {
			in = Input{Text: Timed{value, times}.String()}
			err = timedErr
		}
	}
	if err == nil && in.Bytes == nil && in.Text == "" {
		err = errors.New("it is empty: give the value that your program expects")
	}
	if err != nil {
		return Input{}, fmt.Errorf("value %s: %w", Shorten(string(input)), err)
	}
	return in, nil
}

// parseJSON reads a key or a value of that size. whole is as in layout.ParseJSON.
func parseJSON(by *layout.Layout, size int, input json.RawMessage) (in Input, whole bool, err error) {
	if text, isString := stringOf(input); isString {
		if by.Known() && by.Bytes == size {
			if b, whole, err := layout.ParseJSON(by, input); err == nil {
				if printed, is := stringOf(layout.AppendJSON(nil, by, b)); is && printed == text {
					return Input{Bytes: b}, whole, nil
				}
			}
		}
		return Input{Text: text}, true, nil
	}
	if input[0] != '{' && input[0] != '[' {
		by = orNumber(by, size)
	}
	if !by.Known() || by.Bytes != size {
		return Input{}, false, errors.New(`there are no types to read it by: the map has none, or the agent may not read them; give a string with all bytes in hex, such as "0x0a000001"`)
	}
	in.Bytes, whole, err = layout.ParseJSON(by, input)
	return in, whole, err
}

func stringOf(input json.RawMessage) (text string, isString bool) {
	if input[0] != '"' {
		return "", false
	}
	return text, json.Unmarshal(input, &text) == nil
}
