package agent

import (
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state"
)

func TestDefaultStateOfAnotherMemberIsRefused(t *testing.T) {
	places := config.Places{State: t.TempDir()}
	check := func(args ...string) error {
		o, err := config.Load(append(args, "--insecure", "--map", "/sys/fs/bpf/flows"), nil, places)
		if err != nil {
			t.Fatal(err)
		}
		return checkStateOwner(o)
	}
	if err := check("--node", "lb-2"); err != nil {
		t.Errorf("an empty directory: %v", err)
	}
	dir, _, err := state.Open(state.OS(places.State), state.Identity{Node: "lb-1", Cluster: node.DefaultCluster}, slog.New(slog.NewTextHandler(os.Stderr, nil)))
	if err != nil {
		t.Fatal(err)
	}
	if err := dir.Close(); err != nil {
		t.Fatal(err)
	}
	for args, refused := range map[string]bool{
		"--node lb-1": false,
		"":            false,
		"--node lb-2 --state-dir " + places.State: false,
		"--node lb-2":                 true,
		"--cluster other":             true,
		"--node lb-1 --cluster other": true,
	} {
		err := check(strings.Fields(args)...)
		if errors.Is(err, node.ErrConfig) != refused {
			t.Errorf("%q: error %v, want a refusal: %t", args, err, refused)
		}
	}
}
