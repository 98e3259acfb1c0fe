package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node"
)

// putNode is an agent that answers each put without a value with err.
type putNode struct {
	fake.Node
	err error
}

func (n putNode) Put(_ context.Context, name, _, value string) (node.WriteReport, error) {
	if value != "" {
		return node.WriteReport{}, errors.New("the command has invented a value")
	}
	return node.WriteReport{Map: name, Added: 1}, n.err
}

func (putNode) Delete(context.Context, string, string) (node.WriteReport, error) {
	return node.WriteReport{}, errors.ErrUnsupported
}

func (putNode) Load(context.Context, string, io.Reader, node.LoadOptions) (node.WriteReport, error) {
	return node.WriteReport{}, errors.ErrUnsupported
}

// The agent decides whether a put needs VALUE. An empty argument, as from an unset variable, never
// stands for the default.
func TestPutWithoutValue(t *testing.T) {
	for _, test := range []struct {
		args []string
		err  error
		code int
		want string
	}{
		{[]string{"flows", "00"}, nil, exitOK, "flows: 1 added"},
		{[]string{"flows", "00"}, errors.New("give a value, such as 1"), exitUsage, "give a value, such as 1"},
		{[]string{"flows", "00", ""}, nil, exitUsage, "an argument is empty"},
		{[]string{"192.0.2.1", "1"}, nil, exitUsage, "put takes 3 arguments"},
		{[]string{"flows"}, nil, exitUsage, "put takes 3 arguments"},
	} {
		at := agentAt(t, newMux(putNode{fake.Node{State: fake.Well()}, test.err}))
		r := invoke(t, nil, append([]string{"put", "--http", at}, test.args...)...)
		if r.code != test.code || !strings.Contains(r.stdout+r.stderr, test.want) {
			t.Errorf("%+v: %+v", test, r)
		}
	}
}

// doubtingNode is an agent that finds all input doubtful, and counts its writes.
type doubtingNode struct {
	fake.Node
	writes *atomic.Int32
}

func (doubtingNode) Layouts(context.Context, string) (key, value layout.Layout, err error) {
	return key, value, nil
}

func (n doubtingNode) Put(ctx context.Context, name, key, _ string) (node.WriteReport, error) {
	return n.Delete(ctx, name, key)
}

func (n doubtingNode) Delete(_ context.Context, name, _ string) (node.WriteReport, error) {
	n.writes.Add(1)
	return node.WriteReport{Map: name}, nil
}

func (n doubtingNode) Load(_ context.Context, name string, _ io.Reader, o node.LoadOptions) (node.WriteReport, error) {
	if o.Strict && o.DryRun {
		return node.WriteReport{}, fmt.Errorf("--strict refuses that; %w", node.ErrInput)
	}
	n.writes.Add(1)
	return node.WriteReport{Map: name}, nil
}

// With --strict, put and delete write nothing that is doubtful. The variable of load does not reach them.
func TestStrictWrites(t *testing.T) {
	s := fake.Well()
	s.Maps[0].KeyBytes = 4
	for _, test := range []struct {
		args   string
		writes bool
	}{
		{"put flows 7 1", true}, {"put flows 7 1 --strict", false},
		{"delete flows 7", true}, {"delete flows 7 --strict", false}, {"delete flows 0x07000000 --strict", true},
	} {
		n := doubtingNode{fake.Node{State: s}, new(atomic.Int32)}
		r := invoke(t, []string{"MAPGOSSIP_STRICT=true"}, append(strings.Fields(test.args), "--http", agentAt(t, newMux(n)))...)
		if wrote := n.writes.Load() > 0; wrote != test.writes || (r.code == exitOK) != wrote || !wrote && !strings.Contains(r.stderr, "--strict refuses") {
			t.Errorf("%s: wrote %t: %+v", test.args, wrote, r)
		}
	}
}

// The command judges keys and values itself if only its user can read the map's types.
func TestStrictWithLocalTypes(t *testing.T) {
	var stderr strings.Builder
	c := newCall("put", nil, io.Discard, &stderr)
	if err := c.flags.Set("strict", "true"); err != nil {
		t.Fatal(err)
	}
	u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
	local := &types{asked: true, key: u32, value: u32}
	local.about.KeyBytes = 4
	local.about.ValueBytes = 4

	key, keyErr := local.keyForAgent(t.Context(), "0x901f0000", c.warnOrRefuse)
	value, valueErr := local.valueForAgent(t.Context(), "0x901f0000", c.warnOrRefuse)
	if key != "0x901f0000" || value != key || strings.Count(stderr.String(), "memory order") != 2 {
		t.Errorf("key %s (%v), value %s (%v), warnings:\n%s", key, keyErr, value, valueErr, &stderr)
	}
	if err := errors.Join(keyErr, valueErr); err != nil {
		t.Error(err)
	}
	_, err := local.keyForAgent(t.Context(), "192.0.2.1", c.warnOrRefuse)
	if !errors.Is(err, node.ErrInput) {
		t.Errorf("an address in a plain integer: got %v, want a refusal", err)
	}
}

// portsNode is an agent whose map has 16-bit keys and values. It warns once in each delete.
type portsNode struct{ doubtingNode }

func (portsNode) Layouts(context.Context, string) (key, value layout.Layout, err error) {
	u16 := layout.Layout{Kind: layout.Int, Bytes: 2}
	return u16, u16, nil
}

func (n portsNode) Delete(_ context.Context, name, _ string) (node.WriteReport, error) {
	n.writes.Add(1)
	return node.WriteReport{Map: name, Warnings: "the digits are read in memory order"}, nil
}

// Release 0.6.0 has printed the port 8080 as 0x901f, and scripts pass that text with --strict.
func TestStrictDeletesHexNumber(t *testing.T) {
	s := fake.Well()
	s.Maps[0].KeyBytes = 2
	n := portsNode{doubtingNode{fake.Node{State: s}, new(atomic.Int32)}}
	r := invoke(t, nil, "delete", "flows", "0x901f", "--strict", "--http", agentAt(t, newMux(n)))
	if r.code != exitOK || n.writes.Load() != 1 || strings.Count(r.stderr, "memory order") != 1 {
		t.Errorf("%d writes, want one write and one warning: %+v", n.writes.Load(), r)
	}
}
