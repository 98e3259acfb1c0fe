//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
)

// Serve serves the Node's HTTP API on loopback until the process ends, and returns its address.
func (a *Agent) Serve(_ None, address *string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	*address = listener.Addr().String()
	go api.NewServer(a.node, nil, func() {}, api.Config{}, time.Now, slog.New(slog.DiscardHandler)).Run(listener)
	return nil
}

// listRow sends a list of IPv6 addresses to one agent, as 'mapgossip load' does, and waits until
// the other host's kernel map has them. The yardstick writes the same keys to one map.
func listRow(b *bench) (_ []line, err error) {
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
	if err := f.start(AgentArgs{ScanInterval: rarely}, AgentArgs{ScanInterval: rarely}); err != nil {
		return nil, err
	}
	at := api.Endpoint{Network: "tcp"}
	if err := f.writer.call("Agent.Serve", None{}, &at.Address); err != nil {
		return nil, err
	}
	var list []byte
	for n := range b.entries {
		key, _ := driven(n, b.entries)
		list = append(netip.AddrFrom16(key).AppendTo(list), '\n')
	}

	began := now()
	if err := bare.fill(b.entries); err != nil {
		return nil, err
	}
	least := now() - began
	var took time.Duration
	client := api.Client{At: []api.Endpoint{at}}
	since := time.Now()
	_, writer, reader, err := f.cost(func() error {
		return b.profiled(f, func() error {
			began := now()
			if _, err := client.Load(context.Background(), "bench", bytes.NewReader(list), node.LoadOptions{Value: strings.Repeat("01", valueBytes)}); err != nil {
				return err
			}
			_, end, err := awaitEntries(f.reader, b.entries)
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
	lines := []line{{
		what:      "a list is loaded",
		result:    fmt.Sprintf("%.2f s until both have it, CPU %s µs/entry", took.Seconds(), each(writer+reader, b.entries)),
		yardstick: fmt.Sprintf("bare batch updates: %.2f s", least.Seconds()),
		ratio:     ratio(took.Seconds(), least.Seconds()),
		goal:      "<= 5, nothing lost",
		met:       took <= 5*least,
	}}
	if os.Getenv(historyVariable) == "off" {
		return lines, nil
	}
	for _, step := range []struct {
		what    string
		entries uint64
	}{{"the load is undone", 0}, {"those deletes are undone", b.entries}} {
		began, o := now(), node.UndoOptions{Since: since}
		since = time.Now()
		if _, err := client.Undo(context.Background(), "bench", o); err != nil {
			return nil, err
		}
		_, end, err := awaitEntries(f.reader, step.entries)
		if err != nil {
			return nil, err
		}
		undo := end - began
		lines = append(lines, line{
			what:      step.what,
			result:    fmt.Sprintf("%.2f s until both have it", undo.Seconds()),
			yardstick: fmt.Sprintf("the load: %.2f s", took.Seconds()),
			ratio:     ratio(undo.Seconds(), took.Seconds()),
			goal:      "<= 2",
			met:       undo <= 2*took,
		})
	}
	return lines, nil
}
