//go:build linux

package main

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cilium/ebpf"
)

const tableRows = 1 << 16

// numbersRow compares new entries that have two numbers with those that have a time. Each number
// selects a row of its own table, and the two hosts number the rows differently. The CPU includes
// the reads of the tables.
func numbersRow(b *bench) (_ []line, err error) {
	var numbers [2]string // the fields of the writer and of the reader
	for i := range 4 {
		table, id, err := newTable(uint32(1 + 7918*i))
		if err != nil {
			return nil, err
		}
		defer table.Close()
		numbers[i/2] += fmt.Sprintf("value[%d:%d]: number in id:%d by value[0:8]\n", 8*(i%2), 8*(i%2)+2, id)
	}
	var used [2][]time.Duration
	for range flowRounds {
		for i, fields := range [][2]string{{"value[0:8]: time", "value[0:8]: time"}, numbers} {
			cpu, err := b.translated(fields[0], fields[1])
			if err != nil {
				return nil, err
			}
			used[i] = append(used[i], cpu)
			slices.Sort(used[i])
		}
	}
	timed, numbered := used[0][flowRounds/2], used[1][flowRounds/2]
	return []line{{
		what: "two numbers, 65,536 rows each", result: "CPU " + each(numbered, b.entries) + " µs/entry",
		yardstick: "a time: " + each(timed, b.entries) + " µs/entry", ratio: ratio(numbered.Seconds(), timed.Seconds()),
		goal: "<= 1.3", met: numbered.Seconds() <= 1.3*timed.Seconds(),
	}}, nil
}

// newTable returns a hash map of servers by number. step, which is odd, says in which order they
// have their numbers.
func newTable(step uint32) (*ebpf.Map, ebpf.MapID, error) {
	m, err := ebpf.NewMap(&ebpf.MapSpec{Name: "table", Type: ebpf.Hash, KeySize: 4, ValueSize: 12, MaxEntries: tableRows})
	if err != nil {
		return nil, 0, fmt.Errorf("create a table: %w", err)
	}
	keys, values := make([]uint32, tableRows), make([][12]byte, tableRows)
	for n := range uint32(tableRows) {
		keys[n] = n
		binary.BigEndian.PutUint32(values[n][:], 10<<24|n*step%tableRows)
	}
	_, fill := m.BatchUpdate(keys, values, nil)
	info, err := m.Info()
	if err = errors.Join(fill, err); err != nil {
		return nil, 0, errors.Join(fmt.Errorf("fill a table: %w", err), m.Close())
	}
	id, _ := info.ID() // newKernelMap reports a kernel without IDs
	return m, id, nil
}

// translated returns the CPU that two agents with these fields take for new entries.
func (b *bench) translated(writer, reader string) (_ time.Duration, err error) {
	f, err := newFlow(b.entries)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	if err := f.start(AgentArgs{Fields: writer, Driven: true, ScanInterval: rarely}, AgentArgs{Fields: reader, ScanInterval: rarely}); err != nil {
		return 0, err
	}
	_, w, r, err := f.cost(func() error {
		return b.profiled(f, func() error {
			if _, err := f.write("Agent.Write", b.entries, b.entries)(); err != nil {
				return err
			}
			_, err := await(func() (bool, error) {
				var applied uint64
				err := f.reader.call("Agent.Applied", None{}, &applied)
				return applied >= b.entries, err
			}, pollTime, patience)
			return err
		})
	})
	return w + r, err
}
