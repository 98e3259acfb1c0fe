package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/overdue"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestAgentsReplicate: three agents, three kernel maps, one content.
func TestAgentsReplicate(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	names := []string{"a", "b", "c"}
	maps := make(map[string]*ebpf.Map)
	agents := make(map[string]*process)
	key := invoke(t, nil, "keygen").stdout
	keyring := writeFile(t, key, 0o600)
	flags := func(name string) []string {
		return []string{"--map", "flows=" + filepath.Join(dir, name), "--keyring", keyring, "--cluster", "test"}
	}
	for _, name := range names {
		maps[name] = pinMap(t, filepath.Join(dir, name), 8)
	}
	want := map[uint32]uint64{1: 100}
	if err := maps["a"].Put(uint32(1), uint64(100)); err != nil { // before any agent runs
		t.Fatal(err)
	}
	agents["a"] = startAgent(t, "a", flags("a")...)
	agents["a"].wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	agents["b"] = startAgent(t, "b", append(flags("b"), "--join", agents["a"].bind)...)
	wantContent(t, "what a had from before is in b", maps["b"], want)

	for k := uint32(10); k < 100; k++ {
		want[k] = uint64(k) * 3
		if err := maps["b"].Put(k, want[k]); err != nil {
			t.Fatal(err)
		}
	}
	wantContent(t, "what b's programs wrote is in a", maps["a"], want)
	agents["c"] = startAgent(t, "c", append(flags("c"), "--join", agents["b"].bind)...)
	wantContent(t, "c, which came late, has it all", maps["c"], want)

	if err := maps["c"].Delete(uint32(1)); err != nil {
		t.Fatal(err)
	}
	if err := maps["a"].Put(uint32(10), uint64(7)); err != nil {
		t.Fatal(err)
	}
	delete(want, 1)
	want[10] = 7
	for _, name := range names {
		wantContent(t, "a delete of c and an update of a are in "+name, maps[name], want)
	}

	for _, name := range names {
		agents[name].wantStatus(t, "ready, healthy and in sync with both others", func(s node.Status) bool {
			alive := 0
			for _, state := range states(s) {
				if state == "alive" {
					alive++
				}
			}
			return s.Ready && s.Healthy && s.InSync && alive == 3 && s.Cluster == "test" && s.Maps[0].Entries == len(want)
		})
		at := "--http=" + agents[name].http.String()
		poll.Eventually(t, patience, "the commands say the same of "+name, func() error { // a busy host may be suspect for a moment
			if r := invoke(t, nil, "members", at); r.code != 0 || strings.Count(r.stdout, "alive") != 3 || !strings.Contains(r.stdout, name+" (self)") {
				return fmt.Errorf("members: %+v", r)
			}
			if r := invoke(t, nil, "status", at); r.code != 0 || !strings.Contains(r.stdout, "in sync   yes, with 2 other members") {
				return fmt.Errorf("status: %+v", r)
			}
			return nil
		})
		if r := invoke(t, nil, "maps", at); r.code != 0 || !strings.Contains(r.stdout, filepath.Join(dir, name)) {
			t.Errorf("maps: %+v", r)
		}
	}
	if n := strings.Count(agents["a"].Log.String(), "msg=\"capture by "); n != 1 {
		t.Errorf("the log says %d times how changes are captured, want once", n)
	}

	// What is written right before a SIGTERM is handed over.
	want[5] = 55
	if err := maps["c"].Put(uint32(5), uint64(55)); err != nil {
		t.Fatal(err)
	}
	wantContent(t, "c's last write is in a", maps["a"], want)
	// A keyring is put in force by SIGHUP; one with a fault changes nothing.
	rewriteFile(t, keyring, "no key\n")
	agents["c"].Send(t, syscall.SIGHUP)
	agents["c"].WaitLog(t, "what was in force stays in force")
	rewriteFile(t, keyring, invoke(t, nil, "keygen").stdout+key)
	for _, name := range names {
		agents[name].Send(t, syscall.SIGHUP)
		agents[name].WaitLog(t, "configuration reloaded")
	}
	want[6] = 66
	if err := maps["b"].Put(uint32(6), uint64(66)); err != nil {
		t.Fatal(err)
	}
	wantContent(t, "a write after the change of keys is in c", maps["c"], want)

	agents["c"].Send(t, syscall.SIGTERM)
	// An agent that had no time for its goodbye says so, and the others take it for dead.
	goodbye := agents["c"].WantStopped(t) && !strings.Contains(agents["c"].Log.String(), `msg="leave cluster"`)
	agents["c"].WaitLog(t, "a second signal exits at once")
	agents["a"].wantStatus(t, "c has left", func(s node.Status) bool { return states(s)["c"] == "left" || !goodbye && states(s)["c"] == "dead" })

	// A second signal is not waited for. Both wait while b is stopped, so b cannot end between them.
	for _, s := range []syscall.Signal{syscall.SIGSTOP, syscall.SIGINT, syscall.SIGTERM, syscall.SIGCONT} {
		agents["b"].Send(t, s)
	}
	agents["b"].WantExit(t, exitFailed)
	if log := agents["b"].Log.String(); overdue.Is(exitFailed, log) || strings.Contains(log, "agent has left the cluster") {
		t.Error("b did not end at the second signal")
	}

	agents["a"].Send(t, syscall.SIGTERM)
	agents["a"].WantStopped(t)
}

func TestSeedThatDoesNotResolve(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "flows"), 8)
	p := startAgent(t, "a", "--map", filepath.Join(dir, "flows"), "--join", "seed.invalid")
	p.wantStatus(t, "the map is bound, the cluster is not joined, and the reason says so", func(s node.Status) bool {
		return s.Maps[0].Bound && !s.Ready && strings.Contains(strings.Join(s.NotReady, "\n"), "seed.invalid")
	})
	p.Send(t, syscall.SIGTERM)
	p.WantStopped(t)
}

func TestSecondMemberWithOneID(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "1"), 8)
	pinMap(t, filepath.Join(dir, "2"), 8)
	first := startAgent(t, "a", "--map", "flows="+filepath.Join(dir, "1"))
	first.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	second := startAgent(t, "a", "--map", "flows="+filepath.Join(dir, "2"), "--join", first.bind)
	second.WantExit(t, exitUsage)
	if said := lastLine(second.Log.String()); !strings.HasPrefix(said, "mapgossip: ") || !strings.Contains(said, first.bind) {
		t.Errorf("the second says %q, want a sentence with %s in it", said, first.bind)
	}
	first.wantStatus(t, "goes on", func(s node.Status) bool { return s.Maps[0].Bound })
	first.Send(t, syscall.SIGTERM)
	first.WantStopped(t)
}

// TestLayoutThatDiffersFromTheClusters: a member whose map has another layout runs on and
// says so. Its other maps are replicated.
func TestLayoutThatDiffersFromTheClusters(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pin := func(name string, valueBytes uint32) string {
		pinMap(t, filepath.Join(dir, name), valueBytes)
		return filepath.Join(dir, name)
	}
	acl, other := pinMap(t, filepath.Join(dir, "acl1"), 8), pinMap(t, filepath.Join(dir, "acl2"), 8)
	first := startAgent(t, "a", "--map", "flows="+pin("flows1", 8), "--map", "acl="+filepath.Join(dir, "acl1"))
	first.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	second := startAgent(t, "b", "--map", "flows="+pin("flows2", 16), "--map", "acl="+filepath.Join(dir, "acl2"), "--join", first.bind)
	if err := acl.Put(uint32(1), uint64(2)); err != nil {
		t.Fatal(err)
	}
	wantContent(t, "the other map is replicated", other, map[uint32]uint64{1: 2})
	for _, p := range []*process{first, second} {
		p.wantStatus(t, "tells of the map with two layouts only", func(s node.Status) bool {
			return strings.Contains(s.Maps[0].Layouts, "16 bytes") && s.Maps[1].Layouts == ""
		})
	}
	for _, p := range []*process{second, first} {
		p.Send(t, syscall.SIGTERM)
		p.WantStopped(t)
	}
}

// TestLeaveOverHTTP: the agent leaves in order, and ends with code 0.
func TestLeaveOverHTTP(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "flows"), 8)
	p := startAgent(t, "a", "--map", filepath.Join(dir, "flows"))
	p.wantStatus(t, "runs", func(s node.Status) bool { return s.Ready })
	if _, err := p.ask().Config(t.Context()); err != nil {
		t.Error(err)
	}
	if a, err := p.ask().Leave(t.Context()); err != nil || !a.Value.Leaving {
		t.Errorf("%s, %v", a.JSON, err)
	}
	if p.WantStopped(t) {
		p.WaitLog(t, "agent has left the cluster")
	}
}

func TestAgentWithoutKeyDoesNotStart(t *testing.T) {
	places := testPlaces()
	r := invoke(t, nil, "agent", "--map", "/sys/fs/bpf/flows")
	if r.code != exitUsage || !strings.Contains(r.stderr, "mapgossip keygen > "+places.Keyring) {
		t.Errorf("%+v", r)
	}
	if _, err := os.Stat(places.Keyring); err == nil {
		t.Error("the agent has created a key")
	}
}

// TestAgentsWithDefaults: agents without options encrypt, keep out an agent without their key, and keep the
// writes of a downtime. Only the command leave discards their state.
func TestAgentsWithDefaults(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	mapOfA := pinMap(t, dir+"/a", 8)
	mapOfB := pinMap(t, dir+"/b", 8)
	mapOfStranger := pinMap(t, dir+"/stranger", 8)
	put := func(m *ebpf.Map, key uint32, value uint64) {
		if err := m.Put(key, value); err != nil {
			t.Fatal(err)
		}
	}
	a := startAgent(t, "a", "--map", "flows="+dir+"/a")
	bind := freePort(t)
	startB := func() *process {
		return startAgent(t, "b", "--map", "flows="+dir+"/b", "--join", a.bind, "--bind", bind)
	}
	b := startB()
	b.wantStatus(t, "in sync with a", func(s node.Status) bool { return s.Encrypted && s.InSync && len(s.Members) == 2 })
	put(mapOfStranger, 9, 9)
	startAgent(t, "stranger", "--map", "flows="+dir+"/stranger", "--join", a.bind, "--insecure")
	a.wantStatus(t, "has refused the stranger", func(s node.Status) bool { return len(s.Refused) > 0 })

	put(mapOfA, 1, 1)
	put(mapOfA, 2, 1)
	wantContent(t, "a's writes are in b", mapOfB, map[uint32]uint64{1: 1, 2: 1})
	b.Stop(t)
	put(mapOfB, 2, 2)
	if err := mapOfB.Delete(uint32(1)); err != nil {
		t.Fatal(err)
	}
	b = startB()
	wantContent(t, "the writes of b's downtime are in a", mapOfA, map[uint32]uint64{2: 2})
	wantContent(t, "the stranger has got nothing", mapOfStranger, map[uint32]uint64{9: 9})

	stateOfB := filepath.Join(testPlaces().Loopback, bind)
	second := invoke(t, nil, "agent", "--map", dir+"/b", "--capture", "scan", "--bind", bind)
	if second.code == exitOK || !strings.Contains(second.stderr, stateOfB) || !strings.Contains(second.stderr, "state-dir") {
		t.Errorf("a second agent for that directory: %+v", second)
	}

	named := t.TempDir()
	c := startAgent(t, "c", "--map", "flows="+dir+"/none", "--state-dir", named)
	for state, p := range map[string]*process{stateOfB: b, named: c} {
		p.wantStatus(t, "answers", func(node.Status) bool { return true })
		if r := invoke(t, nil, "leave", "--http", p.http.String()); r.code != exitOK {
			t.Fatalf("leave: %+v", r)
		}
		p.WantExit(t, exitOK)
		if files, _ := os.ReadDir(state); (len(files) > 0) != (state == named) {
			t.Errorf("after leave, %s has %v", state, files)
		}
	}
}
