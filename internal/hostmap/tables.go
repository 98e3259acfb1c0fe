package hostmap

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// tables caches the lookup tables of one map: other kernel maps that say what a number in an element
// means on this host, such as which server has backend ID 7. It reopens a table for each read, so it
// follows a table that is replaced. It is safe for concurrent use. A nil *tables has no tables.
type tables struct {
	kernel  mapwatch.Kernel
	view    *host.View
	sources []schema.Source
	joined  atomic.Pointer[joined]

	mu      sync.Mutex
	inForce []schema.Table
	rows    [][]byte             // the rows last read from each source, encoded by appendRow
	inVain  time.Time            // when a reload for an unknown number last found no change
	lost    map[string]time.Time // the removal time of recently removed rows, by row content
	changes TableChanges
	err     error // the error of the last read
}

// joined caches a combination of the host facts with the current tables.
type joined struct{ facts, with *schema.Host }

// TableChanges reports how the lookup tables of a map have changed.
type TableChanges struct {
	Rows    bool // The rows have changed: waiting entries may resolve, and the saved state is outdated.
	Unknown bool // An element had a number that no row explained. If Rows is set too, scan the map: a new row may explain it.
	Moved   bool // A number has changed its meaning, so the caller must call Move.
}

// tableTypes returns a function that reads the key and value types of a table. id is the map that
// uses the table.
func (o *Opener) tableTypes(c option.Parsed, id uint32) schema.TableTypes {
	return func(target string) (key, value schema.Type, err error) {
		m, err := o.Kernel.Open(target)
		if err != nil {
			return key, value, err
		}
		defer m.Close()
		if shape := m.Shape(); shape.ID == id || shape.IsPerCPU() {
			return key, value, errors.New("a table is another map than this one, with one value for all CPUs")
		}
		key, value, err = option.HostTypes(c.MapConfig, m)
		if err != nil { // The object file of the option Types may lack the table.
			return option.HostTypes(option.MapConfig{}, m)
		}
		return key, value, nil
	}
}

func (o *Opener) readTables(s *schema.Schema) (*tables, error) {
	sources := s.Sources()
	if len(sources) == 0 {
		return nil, nil
	}
	t := &tables{kernel: o.Kernel, view: o.View, sources: sources, inForce: make([]schema.Table, len(sources)), rows: make([][]byte, len(sources)), lost: make(map[string]time.Time)}
	t.readLocked()
	return t, t.err
}

// join returns facts combined with the current tables.
func (t *tables) join(facts *schema.Host) *schema.Host {
	if t == nil {
		return facts
	}
	if j := t.joined.Load(); j != nil && j.facts == facts {
		return j.with
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	j := &joined{facts, facts.WithTables(t.inForce)}
	t.joined.Store(j)
	return j.with
}

// setLocked replaces one table.
func (t *tables) setLocked(i int, table schema.Table) {
	t.inForce = slices.Clone(t.inForce)
	t.inForce[i] = table
	t.changes.Rows = true
	t.joined.Store(nil)
}

// readLocked reloads the tables and reports whether any row has changed. A table that cannot be
// read keeps its old rows.
func (t *tables) readLocked() (changed bool) {
	t.err = nil
	for i := range t.sources {
		rows, err := t.readSource(&t.sources[i], make([]byte, 0, len(t.rows[i])))
		if err != nil {
			t.err = fmt.Errorf("read table %s: %w", t.sources[i].Target, err)
		} else if t.rows[i] == nil || !bytes.Equal(rows, t.rows[i]) {
			learn := t.sources[i].Learn
			if t.rows[i] == nil { // This is the first read, so no element has been translated yet.
				learn = schema.Table.Learn
			}
			table, moved := learn(t.inForce[i], parseRows(rows))
			t.setLocked(i, table)
			t.noteLostLocked(t.rows[i], &table)
			t.rows[i] = rows
			t.changes.Moved = t.changes.Moved || moved
			changed = true
		}
	}
	return changed
}

// noteLostLocked records the removal time of each row that the table has lost. before holds the
// rows of the previous read.
func (t *tables) noteLostLocked(before []byte, table *schema.Table) {
	now := t.view.Now()
	maps.DeleteFunc(t.lost, func(_ string, at time.Time) bool { return now.Sub(at).Abs() >= removalTime })
	for _, r := range parseRows(before) {
		if !table.Resolves([]byte(r.Name)) {
			t.lost[strings.Clone(r.Name)] = now
		}
	}
}

// lostWithin reports whether a row was removed within the last d, which is at most removalTime.
func (t *tables) lostWithin(content []byte, d time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	at, lost := t.lost[string(content)]
	return lost && t.view.Now().Sub(at).Abs() < d
}

func (t *tables) readSource(from *schema.Source, rows []byte) ([]byte, error) {
	if from.Target == "" {
		addresses, err := t.view.HardwareAddresses()
		for _, name := range slices.Sorted(maps.Keys(addresses)) {
			r := schema.HardwareRow(name, addresses[name])
			rows = appendRow(rows, r.Number, []byte(r.Name))
		}
		return rows, err
	}
	m, err := t.kernel.Open(from.Target)
	if err != nil {
		return nil, err
	}
	defer m.Close()
	if shape := m.Shape(); !from.Fits(shape.KeyBytes, shape.ElementBytes()) {
		return nil, errors.New("it was replaced by a map with other sizes: correct the field, and reload the agent")
	}
	var name []byte
	err = scan.Elements(context.Background(), m, func(key, value []byte) {
		var number uint64
		name, number = from.Read(name[:0], key, value)
		rows = appendRow(rows, number, name)
	})
	return rows, err
}

// appendRow appends a number, the length of its name and the name. Most reads find unchanged rows,
// and this encoding can be compared without allocating a string per row.
func appendRow(rows []byte, number uint64, name []byte) []byte {
	if number == 0 {
		return rows
	}
	return append(append(binary.NativeEndian.AppendUint64(rows, number), byte(len(name))), name...)
}

func parseRows(rows []byte) (parsed []schema.Row) {
	for text := string(rows); len(rows) > 0; {
		end := 9 + int(rows[8])
		parsed = append(parsed, schema.Row{Number: binary.NativeEndian.Uint64(rows), Name: text[9:end]})
		rows = rows[end:]
		text = text[end:]
	}
	return parsed
}

// Prefetch loads the table rows of upcoming values into the CPU cache. Call it before translating
// value i of n.
func (m *Translated) Prefetch(i, n int, value func(i int) []byte) {
	if m.tables != nil && i%schema.PrefetchValues == 0 {
		m.schema.Prefetch(m.Host(), n-i, func(j int) []byte { return value(i + j) })
	}
}

// readUnknown reloads the interfaces and lookup tables because an element has a number that is in
// neither. It skips a reload if the previous one, a moment ago, found nothing new.
func (m *Translated) readUnknown() {
	if m.HasInterfaces() {
		m.view.ReadUnknown()
	}
	if t := m.tables; t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		if since := m.view.Now().Sub(t.inVain); 0 <= since && since < host.ReadAgain {
			t.changes.Unknown = true
		} else if !t.readLocked() {
			t.inVain = m.view.Now()
		}
	}
}

// ReadTables reloads the lookup tables and returns their changes since the last call.
// TableChanges.Moved stays true until the caller has repaired the elements with Move. m may be nil.
func (m *Translated) ReadTables() TableChanges {
	if m == nil || m.tables == nil {
		return TableChanges{}
	}
	t := m.tables
	t.mu.Lock()
	defer t.mu.Unlock()
	t.readLocked()
	changes := t.changes
	t.changes = TableChanges{Moved: changes.Moved}
	return changes
}

// TableError returns why a table could not be read the last time. m may be nil.
func (m *Translated) TableError() error {
	if m == nil || m.tables == nil {
		return nil
	}
	m.tables.mu.Lock()
	defer m.tables.mu.Unlock()
	return m.tables.err
}

// move switches translation to the rows that were last read, even where a number now stands for
// another row.
func (t *tables) move() {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, rows := range t.rows {
		t.setLocked(i, t.inForce[i].Move(parseRows(rows)))
	}
	t.changes = TableChanges{}
}

// SavedTable is a table as stored in the state directory: the name of each number.
type SavedTable map[uint64][]byte

// SaveTables returns the tables by which the numbers in the kernel map are currently translated. m
// may be nil.
func (m *Translated) SaveTables() (saved []SavedTable) {
	if m == nil || m.tables == nil {
		return nil
	}
	m.tables.mu.Lock()
	defer m.tables.mu.Unlock()
	for _, table := range m.tables.inForce {
		saved = append(saved, table.Names())
	}
	return saved
}

// ResumeTables restores the tables that a previous agent process saved. ReadTables then reports
// whether the numbering has changed since. m may be nil.
func (m *Translated) ResumeTables(saved []SavedTable) {
	if m == nil || m.tables == nil || len(saved) != len(m.tables.sources) {
		return
	}
	t := m.tables
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, names := range saved {
		table, moved := t.sources[i].Learn(schema.RestoreTable(names), parseRows(t.rows[i]))
		t.setLocked(i, table)
		t.changes.Moved = t.changes.Moved || moved
	}
}
