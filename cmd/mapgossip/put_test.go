package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/operator/edit"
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

// doubtingNode is an agent that finds all input doubtful.
type doubtingNode struct{ fake.Node }

func (doubtingNode) Layouts(context.Context, string) (key, value layout.Layout, err error) {
	return key, value, nil
}

func (n doubtingNode) Put(ctx context.Context, name, key, _ string) (node.WriteReport, error) {
	return n.Delete(ctx, name, key)
}

func (n doubtingNode) Load(ctx context.Context, name string, _ io.Reader, _ node.LoadOptions) (node.WriteReport, error) {
	return n.Delete(ctx, name, "")
}

func (doubtingNode) Delete(ctx context.Context, name, _ string) (node.WriteReport, error) {
	if !edit.IsLenient(ctx) {
		return node.WriteReport{}, fmt.Errorf("two meanings; %w", node.ErrInput)
	}
	return node.WriteReport{Map: name, Warnings: "two meanings"}, nil
}

func TestWritesAreStrictByDefault(t *testing.T) {
	agent := agentAt(t, newMux(doubtingNode{fake.Node{State: fake.Well()}}))
	for _, command := range []string{"put flows 7 1", "delete flows 7", "load flows /dev/null"} {
		for _, c := range []struct {
			flag string
			env  []string
			want int
		}{{"", nil, 1}, {"--strict", nil, 1}, {"--strict=false", nil, exitOK}, {"", []string{"MAPGOSSIP_STRICT=false"}, exitOK}} {
			r := invoke(t, c.env, strings.Fields(command+" "+c.flag+" --http "+agent)...)
			if r.code != c.want || strings.Count(r.stderr, "two meanings") != 1 {
				t.Errorf("%s %s with %v: %+v", command, c.flag, c.env, r)
			}
		}
	}
}

// The command judges keys and values itself if only its user can read the map's types.
func TestStrictWithLocalTypes(t *testing.T) {
	var stderr strings.Builder
	c := newCall("put", nil, io.Discard, &stderr)
	if err := c.flags.Set("strict", "false"); err != nil {
		t.Fatal(err)
	}
	u32 := layout.Layout{Kind: layout.Int, Bytes: 4}
	local := &types{asked: true, key: u32, value: u32}
	local.about.KeyBytes = 4
	local.about.ValueBytes = 4

	key, keyErr := local.keyForAgent(t.Context(), "0x901f0000", c.refuseOrWarn)
	value, valueErr := local.valueForAgent(t.Context(), "0x901f0000", c.refuseOrWarn)
	if key != "0x901f0000" || value != key || strings.Count(stderr.String(), "memory order") != 2 {
		t.Errorf("key %s (%v), value %s (%v), warnings:\n%s", key, keyErr, value, valueErr, &stderr)
	}
	if err := errors.Join(keyErr, valueErr); err != nil {
		t.Error(err)
	}
	strict := newCall("put", nil, io.Discard, io.Discard)
	_, err := local.keyForAgent(t.Context(), "192.0.2.1", strict.refuseOrWarn)
	if !errors.Is(err, node.ErrInput) {
		t.Errorf("an address in a plain integer: got %v, want a refusal", err)
	}
}

func TestLocalTypesSeeAnUnscannedElement(t *testing.T) {
	at, err := api.ParseEndpoint(agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, text(t, node.Entry{Map: "rules", Key: "01", Kernel: &node.KernelValue{Present: true, Value: "090100"}}))
	})))
	if err != nil {
		t.Fatal(err)
	}
	u8 := layout.Layout{Kind: layout.Int, Bytes: 1}
	local := &types{agent: api.Client{At: []api.Endpoint{at}}, mapName: "rules", asked: true}
	local.value = layout.Layout{Kind: layout.Struct, Bytes: 3, Fields: []layout.Field{
		{Name: "hits", Layout: u8}, {Name: "action", Offset: 8, Layout: u8}, {Name: "priority", Offset: 16, Layout: u8}}}
	local.about.ValueBytes = 3
	local.about.Fields = "value[0:1] local"
	err = local.checkMembers(t.Context(), "0x01", "priority=7", newCall("put", nil, io.Discard, io.Discard).refuseOrWarn)
	if err == nil || !strings.Contains(err.Error(), "'{hits: 0, action: 1, priority: 7}'") {
		t.Errorf("got %v, want a refusal that keeps the action", err)
	}
}
