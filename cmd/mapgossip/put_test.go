package main

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api/fake"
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
