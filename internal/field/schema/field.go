package schema

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Kind says what the bytes of a field mean.
type Kind string

// Kinds of a Field.
const (
	Time            Kind = "time"             // a moment on the monotonic clock (bpf_ktime_get_ns); 0 and the greatest number mean never
	Interface       Kind = "interface"        // the index of a network interface; 0: none
	Number          Kind = "number"           // selects a row of a table that each host numbers for itself; 0: none
	HardwareAddress Kind = "hardware address" // an Ethernet address, which may be that of an interface of this host
	Local           Kind = "local"            // host-specific bytes; changing only these does not replicate the element
	Count           Kind = "count"            // a counter that programs add to; each host holds the sum over all hosts
	Same            Kind = "same"             // the same on every host, like undeclared bytes; only informs the configuration checks
)

// Field is a part of a map's key or value that does not mean the same on every host.
type Field struct {
	// Name is "key" or "value", followed by a struct member or a byte range: key.ifindex, value.legs[1].packets, value[8:16].
	// Member names need the map's BTF.
	Name string
	Kind Kind
	// Unit is the unit of a Time: ns, us, ms, s, jiffies, or jiffies/N if the program divides jiffies by N. The default is ns.
	Unit string
	// Deadline marks a Time at which the element expires: the program's collector deletes the element after that.
	// It changes no translation, so members need not agree on it.
	Deadline bool
	// Bits restricts a Local integer to a range of bits, such as 6-63. The other bits are replicated. Bit 0 is the lowest. If
	// Bits is empty, all bits are local.
	Bits string
	// Initial makes a Local field of a new element start with the bytes of the host that wrote the entry, instead of zeros.
	Initial bool
	// Confirmed states that a Local field is meant to be local, even though programs put it into packets or compare it with the
	// clock. It changes no translation, and only keeps the configuration checks from questioning the field.
	Confirmed bool
	// References marks a Local integer as a reference count: the number of elements in other maps that refer to this element.
	References bool
	// Since is for a Count that programs reset periodically. It names the struct member that holds the start time of the current
	// window: start is short for value.start. That member is Local. Since is empty if the counter is never reset.
	Since string
	// Up states that only a reset lowers a Count. It changes no translation, so members need not
	// agree on it.
	Up bool
	// In, At, By and Where describe the lookup table of a Number: another kernel map, such as one from backend IDs to servers. In
	// is that map's target. At locates a row's number, by default in the key. By locates the bytes that identify the row on all
	// hosts, such as the server's address. Where selects the elements that are rows. At and By have the syntax of
	// CompileReference, and Where that of CompileWhen.
	In, At, By, Where string
	// When restricts the field to elements whose named struct members have the given values, which is useful for unions. Names
	// are relative to the field's own part: type is short for value.type in a field of the value. A name that ends in "!" negates
	// its condition. An Interface, Number or HardwareAddress in the value can also depend on the key.
	When map[string]string
}

// ParseFields parses one field per line, as NAME: KIND, see ParseField. The error joins the errors of all lines.
func ParseFields(text string) (fields []Field, err error) {
	var faults []error
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		name, kind, is := strings.Cut(line, ": ")
		f, err := ParseField(name, kind)
		if !is {
			err = fmt.Errorf("field %q: want NAME: KIND, such as value.last_seen: time", line)
		}
		fields, faults = append(fields, f), append(faults, err)
	}
	return fields, errors.Join(faults...)
}

// Effective removes from a text for ParseFields everything that does not affect translation. Texts with the same result translate
// a map in the same way.
func Effective(text string) string {
	var rest strings.Builder
	for line := range strings.Lines(text) {
		switch fields, err := ParseFields(line); {
		case err != nil || len(fields) == 0:
		case fields[0].Kind == Same, IsForm(fields[0]):
			continue
		case fields[0].Deadline:
			line = strings.Replace(line, " deadline", "", 1)
		case fields[0].Confirmed:
			line = strings.Replace(line, " confirmed", "", 1)
		}
		rest.WriteString(line)
	}
	return rest.String()
}

// ParseField reads the kind of a field from text:
//
//	time [UNIT] [deadline] | interface | hardware address | number … | local | count | same, and then: when NAME=VALUE,NAME!=VALUE,…
//
// After number comes in TABLE, perhaps at BYTES, then by BYTES, and perhaps where CONDITION.
// After local there may be bits FROM-TO, then initial, and then confirmed; or references.
// After count there may be up, or since NAME.
// A kind may also be a form, such as port, which only says how people type the member.
//
// String is the reverse. The error says what is expected.
func ParseField(name, text string) (Field, error) {
	f := Field{Name: name}
	words := strings.Fields(text)
	if at := slices.Index(words, "when"); at >= 0 {
		for condition := range strings.SplitSeq(strings.Join(words[at+1:], " "), ",") {
			member, value, is := strings.Cut(condition, "=")
			member, value = strings.TrimSpace(member), strings.TrimSpace(value)
			if _, twice := f.When[member]; !is || member == "" || value == "" || twice {
				return Field{}, fmt.Errorf("field %s: condition %q: want when NAME=VALUE, each name once", name, condition)
			}
			if f.When == nil {
				f.When = make(map[string]string)
			}
			f.When[member] = value
		}
		words = words[:at]
	}
	if len(words) > 0 {
		f.Kind, words = Kind(words[0]), words[1:]
	}
	if len(words) > 0 {
		switch {
		case f.Kind == Time:
			if words[0] != "deadline" {
				f.Unit, words = words[0], words[1:]
			}
			if len(words) > 0 && words[0] == "deadline" {
				f.Deadline, words = true, words[1:]
			}
		case f.Kind == "hardware" && words[0] == "address":
			f.Kind, words = HardwareAddress, words[1:]
		case f.Kind == Number:
			words = f.parseTable(words)
		case f.Kind == Count && len(words) > 1 && words[0] == "since":
			f.Since, words = words[1], words[2:]
		case f.Kind == Count && words[0] == "up":
			f.Up, words = true, words[1:]
		case f.Kind == Same && words[0] == "confirmed":
			f.Confirmed, words = true, words[1:]
		case f.Kind == Local && words[0] == "references":
			f.References, words = true, words[1:]
		case f.Kind == Local:
			if len(words) > 1 && words[0] == "bits" {
				f.Bits, words = words[1], words[2:]
			}
			if len(words) > 0 && words[0] == "initial" {
				f.Initial, words = true, words[1:]
			}
			if len(words) > 0 && words[0] == "confirmed" {
				f.Confirmed, words = true, words[1:]
			}
		}
	}
	if len(words) > 0 {
		return Field{}, fmt.Errorf("field %s: unexpected %q in %q: want time [UNIT] [deadline], interface, hardware address, "+numberSyntax+", local [bits FROM-TO] [initial] [confirmed], local references, count [up | since NAME] or same, and perhaps when NAME=VALUE", name, words[0], text)
	}
	if err := f.Check(); err != nil {
		return Field{}, err
	}
	return f, nil
}

const numberSyntax = "number in TABLE [at BYTES] by BYTES [where CONDITION]"

// parseTable parses the words that follow the kind "number", and returns the unused words.
func (f *Field) parseTable(words []string) []string {
	keywords := []string{"in", "at", "by", "where"}
	for i, to := range []*string{&f.In, &f.At, &f.By, &f.Where} {
		if len(words) < 2 || words[0] != keywords[i] {
			continue
		}
		end := 2
		for i > 0 && end < len(words) && !slices.Contains(keywords, words[end]) {
			end++
		}
		*to, words = strings.Join(words[1:end], " "), words[end:]
	}
	return words
}

// table returns the text that parseTable reads.
func (f Field) table() (text string) {
	for _, part := range [][2]string{{" in ", f.In}, {" at ", f.At}, {" by ", f.By}, {" where ", f.Where}} {
		if part[1] != "" {
			text += part[0] + part[1]
		}
	}
	return text
}

// checkTable validates the table description of a field, as far as possible without a map's types.
func (f Field) checkTable() error {
	switch {
	case f.Kind != Number && f.table() != "":
		return errors.New("only a number has a table")
	case f.Kind != Number:
		return nil
	case f.In == "" || f.By == "":
		return errors.New("want " + numberSyntax + ", such as number in /sys/fs/bpf/lb/servers by value[0:6]")
	case f.Where != "" && CheckWhen(f.Where) != nil:
		return fmt.Errorf("where %s: want a member or bytes of the table's key or value, and what they are, such as key.slot=0", f.Where)
	}
	return errors.Join(CheckReference(cmp.Or(f.At, "key")), CheckReference(f.By))
}

// String returns the text that ParseField reads, without the name.
func (f Field) String() string {
	text := string(f.Kind) + f.table()
	if f.Unit != "" {
		text += " " + f.Unit
	}
	if f.Deadline {
		text += " deadline"
	}
	if f.Bits != "" {
		text += " bits " + f.Bits
	}
	if f.Initial {
		text += " initial"
	}
	if f.Confirmed {
		text += " confirmed"
	}
	if f.References {
		text += " references"
	}
	if f.Up {
		text += " up"
	}
	if f.Since != "" {
		text += " since " + f.Since
	}
	separator := " when "
	for _, name := range slices.Sorted(maps.Keys(f.When)) {
		text += separator + name + "=" + f.When[name]
		separator = ","
	}
	return text
}

// ConfirmsAll reports whether f is "value: same confirmed", which is short for Confirmed on every Local field of the map.
func (f Field) ConfirmsAll() bool { return f.Name == "value" && f.Kind == Same && f.Confirmed }

// Check validates a field as far as possible without a map's types. Compile does the remaining checks.
func (f Field) Check() error {
	if part := f.Name[:strings.IndexAny(f.Name+".", ".[")]; part != "key" && part != "value" {
		return fmt.Errorf("field %s: want key or value, and a member or bytes of it, such as value.last_seen or value[8:16]", f.Name)
	}
	switch f.Kind {
	case Time, Interface, Number, HardwareAddress, Local, Count, Same:
	default:
		if !IsForm(f) {
			return fmt.Errorf("field %s: kind %q: want time, interface, hardware address, number, local, count or same; or how people type the member: "+formWords, f.Name, f.Kind)
		}
		if err := checkForm(f); err != nil {
			return fmt.Errorf("field %s: %w", f.Name, err)
		}
	}
	if err := f.checkTable(); err != nil {
		return fmt.Errorf("field %s: %w", f.Name, err)
	}
	if f.Unit != "" && f.Kind != Time {
		return fmt.Errorf("field %s: unit %s: only a time has a unit", f.Name, f.Unit)
	}
	if f.Deadline && f.Kind != Time {
		return fmt.Errorf("field %s: deadline is for time fields", f.Name)
	}
	if f.Initial && f.Kind != Local {
		return fmt.Errorf("field %s: initial is for local fields", f.Name)
	}
	if f.Confirmed && f.Kind != Local && !f.ConfirmsAll() {
		return fmt.Errorf("field %s: confirmed is for local fields, and for 'value: same'", f.Name)
	}
	if f.References && (f.Kind != Local || f.Initial || f.Confirmed || f.Bits != "" || len(f.When) > 0) {
		return fmt.Errorf("field %s: want local references, and nothing more", f.Name)
	}
	if f.Since != "" && f.Kind != Count {
		return fmt.Errorf("field %s: since is for count fields", f.Name)
	}
	if f.Up && (f.Kind != Count || f.Since != "") {
		return fmt.Errorf("field %s: up is for count fields without since", f.Name)
	}
	if f.Kind == Count && len(f.When) > 0 {
		return fmt.Errorf("field %s: all elements need the same count fields, so there is no when: make it local", f.Name)
	}
	if f.Bits != "" && f.Kind != Local {
		return fmt.Errorf("field %s: bits are for local fields", f.Name)
	}
	if _, err := parseBits(f.Bits, 64); err != nil {
		return fmt.Errorf("field %s: %w", f.Name, err)
	}
	_, err := parseUnit(f.Unit)
	if err != nil {
		return fmt.Errorf("field %s: %w", f.Name, err)
	}
	return nil
}

// parseBits returns the mask for a bit range, such as 6-63, in an integer of the given width. An empty text selects all bits.
func parseBits(text string, bits int) (uint64, error) {
	all := ^uint64(0) >> (64 - bits)
	if text == "" {
		return all, nil
	}
	first, last, _ := strings.Cut(text, "-")
	from, fromErr := strconv.Atoi(first)
	to, toErr := strconv.Atoi(last)
	if fromErr != nil || toErr != nil || from < 0 || from > to || to >= bits {
		return 0, fmt.Errorf("bits %s: want FROM-TO, such as 6-%d; the lowest bit is 0, the highest %d", text, bits-1, bits-1)
	}
	return all >> (bits - 1 - to) &^ (1<<from - 1), nil
}

// unit is the length of one tick of a Time.
type unit struct {
	ns      uint64 // nanoseconds per tick, or 0 if ticks are counted in jiffies
	jiffies uint64 // jiffies per tick
}

func parseUnit(text string) (unit, error) {
	switch text {
	case "", "ns":
		return unit{ns: 1}, nil
	case "us":
		return unit{ns: 1e3}, nil
	case "ms":
		return unit{ns: 1e6}, nil
	case "s":
		return unit{ns: 1e9}, nil
	case "jiffies":
		return unit{jiffies: 1}, nil
	}
	if divisor, is := strings.CutPrefix(text, "jiffies/"); is {
		if n, err := strconv.ParseUint(divisor, 10, 32); err == nil && n > 0 {
			return unit{jiffies: n}, nil
		}
	}
	return unit{}, fmt.Errorf("unit %q: want ns, us, ms, s, jiffies or jiffies/N, such as jiffies/256", text)
}

func (u unit) String() string {
	switch u {
	case unit{ns: 1}:
		return "ns"
	case unit{ns: 1e3}:
		return "us"
	case unit{ns: 1e6}:
		return "ms"
	case unit{ns: 1e9}:
		return "s"
	}
	return fmt.Sprintf("jiffies/%d", u.jiffies)
}

// HasLocal reports whether any field is of kind Local.
func HasLocal(fields []Field) bool {
	return slices.ContainsFunc(fields, func(f Field) bool { return f.Kind == Local })
}
