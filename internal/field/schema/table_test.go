package schema

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// However the rows change, a number is written only while its row has the matching name, and is
// read with the same name until Move.
func TestTableLaws(t *testing.T) {
	row := rapid.Custom(func(t *rapid.T) Row {
		return Row{rapid.Uint64Range(0, 5).Draw(t, "number"), rapid.SampledFrom([]string{"a", "b", "c", "d"}).Draw(t, "name")}
	})
	rapid.Check(t, func(t *rapid.T) {
		var table Table
		for range 8 {
			rows, was := rapid.SliceOfN(row, 0, 6).Draw(t, "rows"), table
			next, moved := table.Learn(rows)
			for number, name := range was.draft().names {
				if next.draft().names[number] != name {
					t.Fatalf("Learn made %q of number %d, which was %q", next.draft().names[number], number, name)
				}
			}
			settled := !moved || rapid.Bool().Draw(t, "move")
			if table = next; moved && settled {
				table = next.Move(rows)
			}
			for name, number := range table.draft().numbers {
				if !table.draft().gone[number] && !slices.Contains(rows, Row{number, name}) {
					t.Fatalf("%q is written as %d", name, number)
				}
			}
			for _, r := range rows {
				number, known := table.draft().numbers[r.Name]
				if settled && r.Number != 0 && (!known || table.draft().gone[number] || !slices.Contains(rows, Row{r.Number, table.draft().names[r.Number]})) {
					t.Fatalf("row %v is not resolved: %+v", r, table)
				}
			}
			for n, name := range []string{"", "a", "b", "c", "d", "e"} {
				if number, gone := table.numberOf([]byte(name)); number != table.draft().numbers[name] || gone != table.draft().gone[number] || string(table.nameOf(uint64(n))) != table.draft().names[uint64(n)] {
					t.Fatalf("the indexes differ from the table at %d or %q: %+v", n, name, table)
				}
			}
			if _, again := table.Learn(rows); settled && again {
				t.Fatalf("the same rows move again: %+v", table)
			}
		}
	})
}

func TestGoneRowsAreBounded(t *testing.T) {
	var rows []Row
	for n := range uint64(maxGoneRows + 1) {
		rows = append(rows, Row{n + 1, string(binary.AppendUvarint(nil, n))})
	}
	table, _ := Table{}.Learn(rows)
	if _, moved := table.Learn(rows[:1]); moved {
		t.Error("rows that are gone moved")
	}
	if _, moved := table.Learn(nil); !moved || len(table.Move(nil).draft().names) != 0 {
		t.Errorf("%d rows are remembered", len(table.Move(nil).draft().names))
	}
}

func compileNumber(text string) (*Schema, error) {
	fields, err := ParseFields(text)
	if err != nil {
		return nil, err
	}
	return CompileWithTables(fields, Type{Bytes: 8}, Type{Bytes: 16}, func(string) (key, value Type, err error) {
		return Type{Bytes: 12}, Type{Bytes: 300}, nil
	})
}

func TestNumberFields(t *testing.T) {
	for _, test := range []struct{ text, want string }{
		{"value[0:4]: number in /t at value[6:8] by key[0:6] + key[8:10] where key[6:8]=0 when key[7:8]=4", "value[0:4] number by 8 bytes when key[7:8]=04"},
		{"key[0:2]: number in name:t at key[0:4] by value[0:7]", "key[0:2] number by 7 bytes"},
		{"key[2:8]: hardware address", "key[2:8] hardware address"},
		{"value[0:4]: number", "want number in TABLE"},
		{"value[0:4]: number in /t", "want number in TABLE"},
		{"value[0:4]: number in /t by value[0:4] at key", `unexpected "at"`},
		{"value[0:4]: number in /t by address", "want a member or bytes of key or value"},
		{"value[0:4]: number in /t by value[0:4]", "key has 12 bytes, and a number has 1, 2, 4 or 8"},
		{"value[0:4]: number in /t at key[0:4] by value", "255 is the limit"},
		{"value[0:4]: number in /t at key[0:4] by value[0:4] where slot", "where slot: want"},
		{"value[0:3]: number in /t at key[0:4] by value[0:4]", "a number has 1, 2, 4 or 8 bytes"},
		{"value[0:4]: hardware address", "a hardware address has 6 bytes"},
		{"value[0:8]: time when key[0:1]=1", "can depend on the value only"},
		{"key[0:4]: interface\nvalue[0:4]: interface when key[0:1]=1", "which differ between hosts"},
	} {
		s, err := compileNumber(test.text)
		if err == nil && s.String() != test.want || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v, %v; want %s", test.text, s, err, test.want)
		}
		if fields, _ := ParseFields(test.text); err == nil && fields[0].Name+": "+fields[0].String() != test.text {
			t.Errorf("%s is printed as %s", test.text, fields[0])
		}
	}
}

func TestSourceRead(t *testing.T) {
	s, err := compileNumber("value[0:4]: number in /t at value[6:8] by key[0:2]+key[8:10] where key[6:8]=0")
	if err != nil {
		t.Fatal(err)
	}
	value := make([]byte, 300)
	binary.NativeEndian.PutUint16(value[6:], 77)
	for _, test := range []struct {
		key, name []byte
		number    uint64
	}{
		{[]byte{1, 2, 9, 9, 9, 9, 0, 0, 3, 4, 9, 9}, []byte{1, 2, 3, 4}, 77},
		{[]byte{1, 2, 9, 9, 9, 9, 0, 1, 3, 4, 9, 9}, nil, 0},
		{make([]byte, 12), nil, 0},
	} {
		if name, number := s.Sources()[0].Read(nil, test.key, value); number != test.number || !bytes.Equal(name, test.name) {
			t.Errorf("%x: row %d has %x", test.key, number, name)
		}
	}
}

// BenchmarkNames translates a value to shared form and back, as two hosts do, with two numbers
// among 65,536 rows each.
func BenchmarkNames(b *testing.B) {
	const rows = 1 << 16
	var all []Row
	for n := range uint64(rows) {
		all = append(all, Row{n + 1, string(binary.BigEndian.AppendUint64(nil, n+1))})
	}
	table := Table{}.Move(all)
	h, yardstick := (&Host{Booted: 1}).WithTables([]Table{table, Table{}.Move(all)}), 0.0
	for _, test := range []struct{ name, fields string }{
		{"time", "value[0:8]: time"},
		{"numbers", "value[0:4]: number in /a at key[0:4] by value[0:8]\nvalue[4:8]: number in /b at key[0:4] by value[0:8]"},
	} {
		b.Run(test.name, func(b *testing.B) {
			s, err := compileNumber(test.fields)
			if err != nil {
				b.Fatal(err)
			}
			value, n := make([]byte, 16), uint32(0)
			var shared, host []byte
			for b.Loop() {
				n += 7919
				binary.NativeEndian.PutUint32(value, 1+n%rows)
				binary.NativeEndian.PutUint32(value[4:], 1+3*n%rows)
				shared, _ = s.Value.Shared(shared[:0], value, h)
				if host, err = s.Value.Host(host[:0], shared, nil, h); err != nil {
					b.Fatal(err)
				}
			}
			each := float64(b.Elapsed()) / float64(b.N)
			if yardstick == 0 {
				yardstick = each
			}
			b.ReportMetric(each/yardstick, "×time")
		})
	}
}

// A host writes a key only if reading the element back yields the same shared key.
func TestKeysTranslateBack(t *testing.T) {
	names := []string{"a", "b", "c"}
	drawHost := func(t *rapid.T) *Host {
		h := &Host{tables: make([]Table, 1)}
		for range rapid.IntRange(1, 3).Draw(t, "changes") {
			var rows []Row
			first, second := make(map[string]int), make(map[string]int)
			for i, index := range rapid.Permutation([]int{1, 2, 3}).Draw(t, "indexes") {
				slot := nameOf(rapid.SampledFrom(names).Draw(t, "name"))
				rows = append(rows, Row{rapid.Uint64Range(0, 4).Draw(t, "number"), string(slot[:])})
				rapid.SampledFrom([]map[string]int{first, second, {}}).Draw(t, "role")[names[i]] = index
			}
			h.Interfaces, _ = h.Interfaces.Update(first, second)
			if h.tables[0], _ = h.tables[0].Learn(rows); rapid.Bool().Draw(t, "move") {
				h.tables[0] = h.tables[0].Move(rows)
			}
		}
		return h
	}
	for _, text := range []string{"key[0:6]: hardware address", "key[0:4]: interface", "key[0:4]: number in /t at key[0:4] by value[0:15]"} {
		t.Run(strings.Fields(text)[1], rapid.MakeCheck(func(t *rapid.T) {
			s, err := compileNumber(text)
			if err != nil {
				t.Fatal(err)
			}
			from, to, key := drawHost(t), drawHost(t), make([]byte, 8)
			for number := range uint64(5) {
				s.Key.fields[0].store(key, number)
				sent := shared(&s.Key, key, from)
				written, err := s.Key.Host(nil, sent, nil, to)
				if back := shared(&s.Key, written, to); !IsMissing(err) && !bytes.Equal(back, sent) {
					t.Fatalf("%x is written as %x, and read as %x", sent, written, back)
				}
			}
		}))
	}
}
