package edit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
)

// Format is what the parsers must know of a map.
type Format struct {
	Shape      mapwatch.Shape      // Shape describes the host form.
	Key, Value layout.Layout       // Key and Value may be unknown.
	Fields     *hostmap.Translated // Fields is nil if the shared form is the host form.
	Capacity   int                 // Capacity is how many shared elements the agent can write into the kernel map.
}

// value parses a value into its host form.
func (f *Format) value(text string) ([]byte, error) {
	value, err := keytext.Value(text, f.Shape.ValueBytes, f.Value)
	if err != nil {
		return nil, fmt.Errorf("value %q: %w", keytext.Shorten(text), err)
	}
	return value, nil
}

// read parses a whole file, which is a dump or a list of keys.
func (f *Format) read(ctx context.Context, file io.Reader, valueText string) (_ *list, err error) {
	var value []byte
	if valueText != "" {
		if value, err = f.value(valueText); err != nil {
			return nil, err
		}
	}
	l, in := newList(f), newLines(ctx, file)
	switch head := in.head(); {
	case !isDump(head):
		err = l.readKeys(in, value)
	case value != nil:
		return nil, errors.New("the file is a dump, which has its own values: leave out --value")
	default:
		err = l.readDump(in, strings.HasPrefix(head, "["))
	}
	if err = cmp.Or(in.failure(), err); err != nil {
		return nil, atLine(in.number, err)
	}
	return l, nil
}

// readKeys reads one key from each line, and gives all keys the same value.
func (l *list) readKeys(in *lines, value []byte) error {
	for line, more := in.next(); more; line, more = in.next() {
		key := strings.TrimSpace(withoutComment(line))
		if strings.Trim(key, ",") == "" { // A spreadsheet saves an empty row as commas.
			continue
		}
		switch err := l.addText(key, value, in.number); {
		case errors.Is(err, keytext.ErrFamily):
			l.otherFamily++
		case err != nil:
			return err
		case value == nil:
			return errors.New("a list has only keys: give their value with --value")
		}
	}
	return nil
}

// withoutComment cuts a line at the first # or ; outside double quotes.
func withoutComment(line string) string {
	quoted := false
	for i := 0; i < len(line); i++ {
		switch line[i] {
		case '\\':
			i++
		case '"':
			quoted = !quoted
		case '#', ';':
			if !quoted {
				return line[:i]
			}
		}
	}
	return line
}

// atLine adds a line number to an error, unless the number is 0.
func atLine(line int, err error) error {
	if line == 0 {
		return err
	}
	return fmt.Errorf("line %d: %w", line, err)
}
