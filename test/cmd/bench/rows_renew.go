//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

// renewRow replaces all entries at once, as for a blocklist, and waits until the other host has the
// new ones. The maps have room for a third more than the list, so for some time the map of the other
// host is full. One scan finds all changes. The yardstick writes the same to a third map.
func renewRow(b *bench) (_ []line, err error) {
	room := b.entries + b.entries/3
	f, err := newFlow(room)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	bare, err := newKernelMap(room)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, bare.close()) }()
	for _, m := range []*kernelMap{f.source, bare} {
		if err := m.update(0, b.entries); err != nil {
			return nil, err
		}
	}
	if err := f.writer.call("Agent.Start", AgentArgs{Node: "writer", Target: f.source.target(), ScanInterval: rarely}, &f.address); err != nil {
		return nil, err
	}
	if err := f.reader.call("Agent.Start", AgentArgs{Node: "reader", Target: f.target.target(), Join: f.address, ScanInterval: rarely}, new(string)); err != nil {
		return nil, err
	}
	if _, _, err := awaitEntries(f.reader, b.entries); err != nil {
		return nil, err
	}
	began, used := now(), processCPU()
	if err := bare.renew(b.entries); err != nil {
		return nil, err
	}
	least, leastCPU := now()-began, processCPU()-used
	if err := f.source.renew(b.entries); err != nil {
		return nil, err
	}
	var took time.Duration
	_, writer, reader, err := f.cost(func() error {
		return b.profiled(f, func() error {
			began := now()
			if err := f.writer.call("Agent.Scan", None{}, new(node.ScanReport)); err != nil {
				return err
			}
			end, err := awaitEqual(f.writer, f.reader)
			took = end - began
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	if n, err := f.target.elements(); err != nil || n != b.entries {
		return nil, errors.Join(err, fmt.Errorf("the other host has %d of %d elements", n, b.entries))
	}
	return []line{{
		what:      "all entries are replaced",
		result:    fmt.Sprintf("%.2f s until both are equal, CPU %s µs/entry", took.Seconds(), each(writer+reader, b.entries)),
		yardstick: fmt.Sprintf("bare batch updates: %.2f s, %s µs/entry", least.Seconds(), each(leastCPU, b.entries)),
		ratio:     ratio(took.Seconds(), least.Seconds()),
		goal:      "<= 5, nothing lost",
		met:       took <= 5*least,
	}}, nil
}

// renew replaces the first entries driven writes by as many later ones.
func (k *kernelMap) renew(entries uint64) error {
	if err := k.delete(0, entries); err != nil {
		return err
	}
	return k.update(entries, 2*entries)
}

// delete deletes the keys of the driven writes from number first to end.
func (k *kernelMap) delete(first, end uint64) error {
	keys := make([]key, 0, batchEntries)
	for n := first; n < end; n++ {
		key, _ := driven(n, end)
		if keys = append(keys, key); len(keys) == batchEntries || n == end-1 {
			if _, err := k.m.BatchDelete(keys, nil); err != nil {
				return fmt.Errorf("empty a map: %w", err)
			}
			keys = keys[:0]
		}
	}
	return nil
}

// update makes the driven writes from number first to end, each to a key of its own.
func (k *kernelMap) update(first, end uint64) error {
	keys, values := make([]key, 0, batchEntries), make([]value, 0, batchEntries)
	for n := first; n < end; n++ {
		key, value := driven(n, end)
		keys, values = append(keys, key), append(values, value)
		if len(keys) == batchEntries || n == end-1 {
			if _, err := k.m.BatchUpdate(keys, values, nil); err != nil {
				return fmt.Errorf("fill a map: %w", err)
			}
			keys, values = keys[:0], values[:0]
		}
	}
	return nil
}
