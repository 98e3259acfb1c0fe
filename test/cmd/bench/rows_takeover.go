//go:build linux

package main

import (
	"errors"
	"fmt"

	"github.com/mapgossip/mapgossip/node"
)

// takeoverRow lets a member on standby learn all entries and then take over. The
// yardstick writes the same elements to an empty map. The member has hooks, as far as it
// knows: without them, it would scan the map before it answers.
func takeoverRow(b *bench) (_ []line, err error) {
	f, err := newFlow(b.entries)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	bare, err := newKernelMap(b.entries)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, bare.close()) }()
	if err := f.source.fill(b.entries); err != nil {
		return nil, err
	}
	if err := f.writer.call("Agent.Start", AgentArgs{Node: "active", Target: f.source.target(), ScanInterval: rarely}, &f.address); err != nil {
		return nil, err
	}
	standby := AgentArgs{Node: "standby", Target: f.target.target(), Join: f.address, ScanInterval: rarely, Apply: node.ApplyTakeover, Driven: true}
	if err := f.reader.call("Agent.Start", standby, new(string)); err != nil {
		return nil, err
	}
	if _, _, err := awaitEntries(f.reader, b.entries); err != nil {
		return nil, err
	}
	if n, err := f.target.elements(); err != nil || n != 0 {
		return nil, errors.Join(err, fmt.Errorf("the map on standby has %d elements", n))
	}
	began := now()
	if err := bare.fill(b.entries); err != nil {
		return nil, err
	}
	least := now() - began
	began = now()
	if err := f.reader.call("Agent.TakeOver", None{}, &None{}); err != nil {
		return nil, err
	}
	took := now() - began
	if n, err := f.target.count(0, b.entries); err != nil || n != b.entries {
		return nil, errors.Join(err, fmt.Errorf("after the takeover, the map has %d of %d elements", n, b.entries))
	}
	return []line{{
		what:      "takeover by a member on standby",
		result:    fmt.Sprintf("%.2f s until the kernel map is full", took.Seconds()),
		yardstick: fmt.Sprintf("bare batch updates: %.2f s", least.Seconds()),
		ratio:     ratio(least.Seconds(), took.Seconds()),
		goal:      "0.6 of their rate",
		met:       least.Seconds() >= 0.6*took.Seconds(),
	}}, nil
}
