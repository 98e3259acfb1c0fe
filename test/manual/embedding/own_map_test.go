package embedding

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

type flow struct{ Backend, Packets uint32 }

// newFlows returns an unpinned map with BTF, and a configuration that names one of its fields.
func newFlows(t *testing.T) (*ebpf.Map, []mapgossip.MapConfig) {
	t.Helper()
	u32 := &btf.Int{Name: "u32", Size: 4}
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 16, Key: u32,
		Value: &btf.Struct{Name: "flow", Size: 8, Members: []btf.Member{{Name: "backend", Type: u32}, {Name: "packets", Type: u32, Offset: 32}}}})
	check(t, err)
	t.Cleanup(func() { m.Close() })
	target, err := mapgossip.TargetOf(m)
	check(t, err)
	return m, []mapgossip.MapConfig{{Name: "flows", Target: target, MapOptions: mapgossip.MapOptions{Fields: "value.packets: local"}}}
}

func newNode(t *testing.T, name, stateDir string, maps []mapgossip.MapConfig, seeds ...string) *mapgossip.Node {
	t.Helper()
	config := mapgossip.DefaultConfig()
	config.Node, config.StateDir, config.Maps, config.Join = name, stateDir, maps, seeds
	config.Keyring = [][]byte{make([]byte, 32)}
	config.Bind = netip.MustParseAddrPort("127.0.0.1:0")
	n, err := mapgossip.New(config)
	check(t, err)
	return n
}

// serve returns when n is ready.
func serve(t *testing.T, n *mapgossip.Node, address string) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	var serving sync.WaitGroup
	serving.Go(func() {
		if err := mapgossip.Serve(ctx, n, address); err != nil {
			t.Error(err)
		}
	})
	stop = func() { cancel(); serving.Wait() }
	t.Cleanup(stop)
	check(t, n.WaitReady(ctx))
	return stop
}

// descriptors counts this process's descriptors of a map.
func descriptors(target string) (count int) {
	for fd := range 1024 {
		if found, err := mapwatch.TargetOf(fd); err == nil && found.String() == target {
			count++
		}
	}
	return count
}

// TestOwnMap takes an unpinned map with typed fields through a restart, a join and a reload.
func TestOwnMap(t *testing.T) {
	need.Long(t)
	if os.Getenv("EMBEDDING_CHILD") == "" {
		child := unprivileged(t, "/proc/self/exe", "-test.run=^TestOwnMap$", "-test.timeout=10m", "-test.v")
		child.Env = []string{"EMBEDDING_CHILD=1", "TMPDIR=" + nobodysDir(t)}
		if out := output(t, child); !strings.Contains(out, "--- PASS: TestOwnMap") {
			t.Fatal(out)
		}
		return
	}
	if _, err := ebpf.MapGetNextID(0); !errors.Is(err, unix.EPERM) {
		t.Fatalf("this process seems to have CAP_SYS_ADMIN: %v", err)
	}
	state, socket := filepath.Join(os.TempDir(), "state"), filepath.Join(os.TempDir(), "http.sock")

	first, maps := newFlows(t)
	stop := serve(t, newNode(t, "lb-1", state, maps), "")
	check(t, first.Put(uint32(1), flow{7, 100}))
	stop()
	if count := descriptors(maps[0].Target); count != 1 || !has(first, 1, flow{7, 100}) {
		t.Fatalf("%d descriptors are open after the Node has stopped, want only the caller's", count)
	}
	first.Close()

	restarted, old := newFlows(t)
	n := newNode(t, "lb-1", state, old)
	serve(t, n, "unix:"+socket)
	if !has(restarted, 1, flow{7, 0}) {
		t.Fatal("the restarted member is ready without its saved entry")
	}

	remote, maps := newFlows(t)
	serve(t, newNode(t, "lb-2", t.TempDir(), maps, n.Members()[0].Addr), "")
	if !has(remote, 1, flow{7, 0}) {
		t.Fatal("the second member is ready without the cluster's entry")
	}

	reloaded, maps := newFlows(t)
	config := n.Config()
	config.Maps[0] = maps[0]
	if n.Config().Maps[0] != old[0] {
		t.Error("Config returns the Node's own slice")
	}
	check(t, n.Reload(t.Context(), config))
	restarted.Close()
	poll.Eventually(t, patience, "the new map is filled", func() error { return poll.Want(has(reloaded, 1, flow{7, 0}), "the element differs") })
	poll.Eventually(t, patience, "the old map is released", func() error { return poll.Want(descriptors(old[0].Target) == 0, "it is open") })
	check(t, reloaded.Put(uint32(2), flow{8, 100}))
	poll.Eventually(t, patience, "the new map is replicated", func() error { return poll.Want(has(remote, 2, flow{8, 0}), "the element differs") })

	shown, err := mapgossip.Client{At: []mapgossip.Endpoint{{Network: "unix", Address: socket}}}.Config(t.Context())
	check(t, err)
	if c := shown.Value; c.MapFields[maps[0].Target] != maps[0].Fields || !slices.Equal(c.Operators, []string{"root"}) {
		t.Errorf("/v1/config after the reload: %s", shown.JSON)
	}
}

type descriptor int

func (d descriptor) FD() int { return int(d) }

func TestTargetOfRefuses(t *testing.T) {
	need.BPF(t)
	closed, _ := newFlows(t)
	closed.Close()
	readOnly, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 1, Flags: unix.BPF_F_RDONLY})
	check(t, err)
	defer readOnly.Close()
	for fd, want := range map[int]error{closed.FD(): mapwatch.ErrNotMap, unix.Stdout: mapwatch.ErrNotMap, readOnly.FD(): mapwatch.ErrPermission} {
		if target, err := mapgossip.TargetOf(descriptor(fd)); target != "" || !errors.Is(err, want) {
			t.Errorf("descriptor %d: %q, %v, want %v", fd, target, err, want)
		}
	}
}

// TestServeFails: a Serve that cannot start closes the Node, so WaitReady does not hang.
func TestServeFails(t *testing.T) {
	need.Long(t)
	need.BPF(t)
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer taken.Close()
	_, maps := newFlows(t)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, test := range []struct {
		address, operator string
		want              error
	}{
		{"no port", "root", mapgossip.ErrConfig},
		{"127.0.0.1:0", "group:", mapgossip.ErrConfig},
		{taken.Addr().String(), "root", unix.EADDRINUSE},
	} {
		n := newNode(t, "lb-1", t.TempDir(), maps)
		if err := mapgossip.Serve(ctx, n, test.address, test.operator); !errors.Is(err, test.want) {
			t.Errorf("%+v: %v", test, err)
		}
		if err := n.WaitReady(ctx); !errors.Is(err, mapgossip.ErrStopped) {
			t.Errorf("%+v: WaitReady: %v", test, err)
		}
	}
}
