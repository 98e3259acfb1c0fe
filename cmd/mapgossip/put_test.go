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
