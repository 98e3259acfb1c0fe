package edit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Format is what the parsers must know of a map.
type Format struct {
	// Shape describes the keys and values in host form, as this host's kernel map holds them.
	Shape      mapwatch.Shape
	Key, Value layout.Layout // Key and Value are the BTF layouts with the map's declarations. They may be unknown.
	// DumpKey and DumpValue lack the declarations, on which the texts of a dump do not depend.
	DumpKey, DumpValue     layout.Layout
	Declared               keytext.Declaration
	Members                []Member // Members are needed to notice a key that covers a member's address.
	HasIPv4Map, HasIPv6Map bool     // These mean that this map or another one of the agent takes such addresses.
	// Fields converts elements to the shared form, which members exchange. It is nil if that form
	// equals the host form.
	Fields           *hostmap.Translated
	Capacity         int  // Capacity is how many shared elements the agent can write into the kernel map.
	CapacityOfOthers bool // CapacityOfOthers means that Capacity is that of most members, which is less than this host's.
	// DefaultValue replaces a missing value. Without it, the error names ValueExample. Both come
	// from the map's profile, and may be empty.
	DefaultValue, ValueExample string
}

func (f *Format) capacityText() string {
	if f.CapacityOfOthers {
		return fmt.Sprintf("the map's capacity on most members is %d", f.Capacity)
	}
	return fmt.Sprintf("the map's capacity is %d", f.Capacity)
}

// maxExampleBytes is the size of the largest value for which an error makes up an example.
const maxExampleBytes = 8

// missingValue completes the error for a missing value with an example.
func (f *Format) missingValue(text string) error {
	switch size := f.Shape.ValueBytes; {
	case f.ValueExample != "":
		text += "; for example, " + f.ValueExample
	case keytext.IsNumber(&f.Value), !f.Value.Known() && keytext.Decimal("1", size) != nil:
		text += ", such as 1"
	case 0 < size && size <= maxExampleBytes:
		text += ", such as 0x01" + strings.Repeat("00", size-1)
	}
	return errors.New(text)
}

// value parses a value into its host form.
func (l *list) value(text string) ([]byte, error) {
	value, err := l.timedValue(text)
	if err != nil {
		return nil, fmt.Errorf("value %q: %w", keytext.Shorten(text), err)
	}
	l.doubts.add(keytext.OfDigits(text, value, &l.format.Value), 0, func() string { return keytext.Name("value", text, value, &l.format.Value) })
	l.noteMembers(text, value)
	return value, nil
}

// read parses a whole file, which is JSON or a list of keys. If renew is not nil, read continues
// after the first error in a list, so that the entries on the valid lines can still be kept from
// expiring. It then calls renew whenever the list has filled up to the map's capacity.
func (l *list) read(ctx context.Context, file io.Reader, o Options, renew func() error) (err error) {
	var value []byte
	if o.Value != "" {
		value, err = l.value(o.Value)
		if err != nil {
			return err
		}
	}
	l.except, err = l.format.exceptions(o.Except)
	if err != nil {
		return err
	}
	in := newLines(ctx, file)
	head := in.head()
	ofBpftool := !o.Typed && !o.Delete && bpftoolDump.MatchString(head)
	l.isDump = o.Typed || ofBpftool || l.isJSON(head, o)
	switch {
	case !l.isDump:
		if value == nil && l.format.DefaultValue != "" && !o.Delete {
			value, err = l.value(l.format.DefaultValue)
			if err != nil {
				return err
			}
		}
		err = l.readList(in, o.Column, value, renew)
	case o.Column+o.Except != "":
		return errors.New("the file is a dump, and --column and --except are for lists: leave them out")
	case o.Delete && hexDumpStart.MatchString(head):
		return errors.New("the file is a dump in hex, and --delete takes a list or typed JSON: make it with 'dump -o list' or 'dump -o typed'")
	case ofBpftool && value != nil:
		return errDumpHasValues
	case ofBpftool:
		err = l.readBpftool(in)
	default:
		err = l.readJSON(in, o, value)
		if err != nil && l.len() == 0 {
			err = cmp.Or(explainTool(head), err)
		}
	}
	// A file of another format may be one long line, and splitting it would not help.
	if !l.isDump && errors.Is(in.failure(), ErrTooLarge) && in.number == 1 {
		return cmp.Or(explainFile(head), atLine(1, ErrTooLarge))
	}
	return cmp.Or(atLine(in.number, in.failure()), err)
}

// readList reads one key from each line, and gives all keys the same value. It returns the first error.
func (l *list) readList(in *lines, column string, value []byte, renew func() error) (fault error) {
	find := keyFinder(l.plainKey)
	head := in.head()
	if ipsetSave.MatchString(head) {
		find = (&ipsetReader{list: l}).key
	}
	if column != "" {
		find, fault = l.columnKeys(column)
		if fault != nil {
			return fault
		}
	}
	for line, more := in.next(); more; line, more = in.next() {
		err := l.addLine(find, line, value, in.number)
		l.refused = l.refused || err != nil
		// A wide prefix needs no capacity once the list is refused, so the line is tried again first.
		if errors.Is(err, errFull) && renew != nil && errors.Is(l.addLine(find, line, value, in.number), errFull) {
			if err := renew(); err != nil {
				return err
			}
			l.clear()
			_ = l.addLine(find, line, value, in.number) // Only the first error is reported.
		}
		if err != nil && fault == nil {
			if explained := explainFile(head); explained != nil {
				return explained
			}
			fault = atLine(in.number, err)
		}
		if fault != nil && (renew == nil || value == nil) {
			break
		}
		if l.expanded > 1<<maxExpandedBits { // The remaining lines may be few bytes, but much work.
			in.readAhead()
		}
	}
	switch {
	case fault != nil:
		return fault
	case in.number+l.expanded > maxLines:
		return errExpanded
	case l.len()+l.excepted > 0, l.otherFamily > 0 && l.format.HasIPv4Map && l.format.HasIPv6Map:
	case l.otherFamily > 0 && l.format.Declared.TakesIPv4(&l.format.Shape):
		return errors.New("all addresses are IPv6, and this map is for IPv4: check the file, or give the agent a map for IPv6")
	case l.otherFamily > 0:
		return errors.New("all addresses are IPv4, for which the agent has no map: if this map holds both, write IPv4 as your program does, such as ::ffff:192.0.2.0/120")
	case l.rows > 0:
		return fmt.Errorf("no row has a key in column %s: check --column, and whether the file is complete", column)
	}
	if tool := explainTool(head); tool != nil && column == "" { // Any line is a key where keys are strings.
		l.doubts.add(keytext.Doubt(tool.Error()), 0, func() string { return "each line would be a key" })
	}
	return l.checkSpellings()
}

func (l *list) addLine(find keyFinder, line string, value []byte, number int) error {
	key, err := find(line, number)
	if err != nil || key == "" {
		return err
	}
	switch err := l.addListed(key, value, number); {
	case errors.Is(err, keytext.ErrFamily):
		l.otherFamily++
	case err != nil:
		return err
	case value == nil && !l.deletes:
		return l.format.missingValue("a list has only keys: give their value with --value")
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

// atLine adds a line number to an error, unless the number is 0 or the error is nil.
func atLine(line int, err error) error {
	if line == 0 || err == nil {
		return err
	}
	return fmt.Errorf("line %d: %w", line, err)
}
