package schema

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// A Row pairs one of this host's numbers with its host-independent name. For a Number field, the
// name is the content of the table row.
type Row struct {
	Number uint64
	Name   string
}

// A Table translates between this host's numbers and the names in the shared form. It remembers
// removed rows, because elements may still contain their numbers. The zero Table is empty. A Table
// is immutable.
//
// Several numbers can have one name, and several names one number. The Table then picks one row,
// and keeps to it for as long as that row exists.
type Table struct {
	byNumber, byName index
	aliases          bool // whether any number has several names
	loaded           bool // whether any row currently exists
}

// draft is the mutable form of a Table.
type draft struct {
	names   map[uint64]string
	numbers map[string]uint64
	gone    map[uint64]bool
	aliases bool
}

// maxGoneRows is how many rows a Table remembers after they are gone.
const maxGoneRows = 1 << 16

// Learn returns t updated with the current rows, but lets no known number change its meaning,
// because elements may still contain it. moved reports that the rows would give a number a new
// name, or a name a new number. Until the caller calls Move, such a number is read with its old
// name and is never written.
func (t Table) Learn(rows []Row) (_ Table, moved bool) {
	next, outdated := t.draft().learn(rows)
	return next.table(), len(outdated) > 0
}

// Move returns t updated with the current rows, even where a known number now stands for another
// row. The caller must repair the elements that contain such numbers.
func (t Table) Move(rows []Row) Table {
	next, outdated := t.draft().learn(rows)
	for _, number := range outdated {
		delete(next.names, number)
	}
	next, _ = next.learn(rows)
	return next.table()
}

func (t draft) learn(rows []Row) (next draft, outdated []uint64) {
	rows = slices.DeleteFunc(slices.Clone(rows), func(r Row) bool { return r.Number == 0 }) // Zero means no row.
	slices.SortFunc(rows, func(a, b Row) int { return cmp.Or(cmp.Compare(a.Number, b.Number), strings.Compare(a.Name, b.Name)) })
	next = draft{names: make(map[uint64]string, len(rows)), numbers: make(map[string]uint64, len(rows)), gone: make(map[uint64]bool)}
	maps.Copy(next.names, t.names)
	exists := make(map[Row]bool, len(rows))
	numbers := make(map[uint64]bool, len(rows))
	names := make(map[string]bool, len(rows))
	for _, r := range rows {
		exists[r] = true
		numbers[r.Number] = true
		names[r.Name] = true
		if _, known := next.names[r.Number]; !known {
			next.names[r.Number] = r.Name
		}
	}
	for number, name := range next.names {
		if !exists[Row{number, name}] {
			next.gone[number] = true
			if numbers[number] || names[name] {
				outdated = append(outdated, number)
			}
		}
	}
	if len(next.gone) > maxGoneRows {
		outdated = slices.Collect(maps.Keys(next.gone))
	}
	choose := func(r Row) {
		if _, chosen := next.numbers[r.Name]; !chosen {
			next.numbers[r.Name] = r.Number
			next.aliases = next.aliases || next.names[r.Number] != r.Name
		}
	}
	for name, number := range t.numbers {
		if next.names[number] == name || exists[Row{number, name}] && !next.gone[number] {
			choose(Row{number, name})
		}
	}
	for _, r := range rows {
		if !next.gone[r.Number] {
			choose(r)
		}
	}
	for _, number := range slices.Sorted(maps.Keys(next.gone)) {
		choose(Row{number, next.names[number]})
	}
	return next, outdated
}

// Resolves reports whether a name has a current row, so that its number may be written to an element.
func (t *Table) Resolves(name []byte) bool {
	number, gone := t.numberOf(name)
	return number != 0 && !gone
}

// Names returns the name of each number, including removed rows, in the form that RestoreTable takes.
func (t Table) Names() map[uint64][]byte {
	names := make(map[uint64][]byte)
	for c := range t.byNumber.all {
		names[c.number()] = slices.Clone(c.name())
	}
	return names
}

// RestoreTable rebuilds a Table from the result of Table.Names.
func RestoreTable(names map[uint64][]byte) Table {
	var rows []Row
	for number, name := range names {
		rows = append(rows, Row{number, string(name)})
	}
	return Table{}.Move(rows)
}

// A Source says where the rows of a Table come from.
type Source struct {
	Target string // the table's kernel map; empty for this host's hardware addresses, see HardwareRow

	text                 string // the field's in, at, by and where clauses, which identify the Source
	content              string // Field.By
	number               *Reference
	name                 *Reference // nil if the schema was compiled without the table's types
	selected             When
	keyBytes, valueBytes int
	copiedInKeys         bool // whether keys carry a value without a row unchanged, such as a foreign hardware address
}

// Learn is like Table.Learn, for a table that has already been used to translate elements. A new
// row can change the shared key of an existing element, for example if a hardware address in a key
// becomes this host's own. Such a row is left out until Table.Move, and moved is true.
func (s *Source) Learn(t Table, rows []Row) (_ Table, moved bool) {
	known := rows
	if s.copiedInKeys {
		known = slices.DeleteFunc(slices.Clone(rows), func(r Row) bool { return t.nameOf(r.Number) == nil })
	}
	next, moved := t.Learn(known)
	return next, moved || len(known) < len(rows)
}

// TableTypes returns the types of the kernel map that a Number names.
type TableTypes func(target string) (key, value Type, err error)

// source returns the index of the Source for a field, which it adds if it is new.
func (s *Schema) source(f Field, types TableTypes) (int, error) {
	from := Source{Target: f.In, text: f.table(), content: f.By}
	if i := slices.IndexFunc(s.sources, func(other Source) bool { return other.text == from.text }); i >= 0 {
		return i, nil
	}
	if f.Kind == Number && types != nil {
		key, value, err := types(f.In)
		if err == nil {
			err = from.compile(f, key, value)
		}
		if err != nil {
			return 0, fmt.Errorf("table %s: %w", f.In, err)
		}
	}
	s.sources = append(s.sources, from)
	return len(s.sources) - 1, nil
}

// maxContentBytes limits the content of a row, which every entry carries.
const maxContentBytes = 255

func (s *Source) compile(f Field, key, value Type) (err error) {
	at := cmp.Or(f.At, "key")
	s.keyBytes, s.valueBytes = key.Bytes, value.Bytes
	s.number, err = CompileReference(at, key, value)
	if err != nil {
		return fmt.Errorf("at %w", err)
	}
	if size := s.number.Bytes(); !slices.Contains([]int{1, 2, 4, 8}, size) {
		return fmt.Errorf("%s has %d bytes, and a number has 1, 2, 4 or 8: say where the rows have their number, such as at value[0:4]", at, size)
	}
	s.name, err = CompileReference(f.By, key, value)
	if err != nil {
		return fmt.Errorf("by %w", err)
	}
	if s.name.Bytes() > maxContentBytes {
		return fmt.Errorf("by %s has %d bytes, and %d is the limit: name only what identifies a row, such as its address and port", f.By, s.name.Bytes(), maxContentBytes)
	}
	if f.Where != "" {
		s.selected, err = CompileWhen(f.Where, key, value)
	}
	return err
}

// Fits reports whether the table's kernel map has the key and value sizes that s was compiled for.
func (s *Source) Fits(keyBytes, valueBytes int) bool {
	return keyBytes == s.keyBytes && valueBytes == s.valueBytes
}

// Read extracts a row from an element of the table's kernel map: it appends the name to dst and
// returns the number. The number is 0 if the element is not a row. An element whose content is all
// zeros or all ones is an unused slot.
func (s *Source) Read(dst, key, value []byte) (_ []byte, number uint64) {
	if !s.selected.Holds(key, value) {
		return dst, 0
	}
	at := len(dst)
	dst = s.number.Append(dst, key, value)
	number = NumberOf(len(dst) - at).Load(dst[at:])
	dst = s.name.Append(dst[:at], key, value)
	if number == 0 || isZero(dst[at:]) || isNoRow(dst[at:]) {
		return dst[:at], 0
	}
	return dst, number
}

// HardwareRow returns the Row for the address of an interface. Its Number is 0 if the address is no
// Ethernet address, or the name is too long.
func HardwareRow(name string, address []byte) Row {
	var slot interfaceName
	if len(address) != hardwareBytes || copy(slot[:], name) < len(name) {
		return Row{}
	}
	return Row{loadHardware(address), string(slot[:])}
}

// Sources returns where the tables of a schema come from.
func (s *Schema) Sources() []Source { return s.sources }

// WithTables returns a copy of h that has a Table for each of the Sources of one schema.
func (h *Host) WithTables(tables []Table) *Host {
	with := *h
	with.tables = tables
	return &with
}

// MissingRow is the error for an entry that names a row which this host's table lacks.
type MissingRow struct {
	Table, By string
	Content   []byte // nil if the writing host had no row for the number either
	Removed   bool   // whether the entry's owner has removed the row too, see MarkRemoved
	Unserved  bool   // whether the row is a load balancer's service that the user excludes from replication
}

// IsMoot reports whether the missing row can be ignored, because no failover needs the entry.
func (e *MissingRow) IsMoot() bool { return e.Removed || e.Unserved }

func (e *MissingRow) Error() string {
	return e.describe("the entry's " + e.By + " (see the agent's log)")
}

// Revealed implements private.Error.
func (e *MissingRow) Revealed() string { return e.describe(fmt.Sprintf("%s=0x%x", e.By, e.Content)) }

func (e *MissingRow) describe(content string) string {
	if e.Content == nil {
		return fmt.Sprintf("their number had no row in table %s of the host that wrote them, so it is zero here: unless the row was removed, correct the field", e.Table)
	}
	if e.Removed {
		return fmt.Sprintf("table %s has no row with %s, nor has their owner", e.Table, content)
	}
	return fmt.Sprintf("table %s has no row with %s: the entry waits for it", e.Table, content)
}

// errOwnAddress is the error for an entry whose key has one of this host's hardware addresses as
// plain bytes, because the address was foreign to the writing host. This host translates its own
// address to the interface's name, so the element would be read back as a different entry.
var errOwnAddress = errors.New("another host wrote a key with a hardware address that this host has or had")

// IsMissing reports whether err says that an entry has no host form until this host's interfaces or
// rows change.
func IsMissing(err error) bool {
	var row *MissingRow
	var link *MissingInterface
	return errors.As(err, &row) || errors.As(err, &link) || errors.Is(err, errOwnAddress)
}
