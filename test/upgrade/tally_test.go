package upgrade

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestReleasedTallies starts an agent on a host where a release has left counters and their pinned
// tally, but no state. Only the tally tells this host's counts from the other host's. Its name and
// its bytes are stored data, so the test spells them out and runs no old agent: never change them.
func TestReleasedTallies(t *testing.T) {
	need.BPF(t)
	program := agenttest.Program(t)
	// The host's counters have 130. A note has a mark, and says that 30 of these are from other hosts.
	const has, fromOthers = 130, "1e00000000000000"
	elements := []struct {
		what   string
		mark   string
		resets bool // An operator has meanwhile reset the counter to 2. Otherwise the other host still has its 30.
		want   uint64
	}{
		{"0.3.0 to 0.6.0 (markReleased)", "0100000000000000", false, 100 + 30},
		{"0.3.0 to 0.6.0, whose counts no reset ends unseen", "0100000000000000", true, 100 + 2},
		{"0.7.0 and later", "0200000000000000", false, 100 + 30},
		{"0.7.0 and later, whose generation the reset has ended", "0200000000000000", true, 2},
	}
	c := newCluster(t, counts)
	c.options[counts] = `fields: {"value[0:8]": count up}`
	other, upgraded := c.add("other"), c.add("upgraded")
	tally := upgraded.pinTally(counts, "tally_%d_16f5b029c4f94ea4_0x8")
	for i, e := range elements {
		key := uint32(1 + i)
		note, err := hex.DecodeString(e.mark + fromOthers)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(upgraded.kernel[counts].Put(key, uint64(has)), tally.Put(key, note)); err != nil {
			t.Fatal(err)
		}
	}
	other.start(program, other)
	other.wantMembers(1)
	for i, e := range elements {
		if !e.resets {
			if err := other.kernel[counts].Put(uint32(1+i), uint64(30)); err != nil {
				t.Fatal(err)
			}
			continue
		}
		reset := exec.Command(program, "put", counts, fmt.Sprint(1+i), "0x0200000000000000", "--counters", "--wait", patience.String(), "--http", "unix:"+other.socket())
		if out, err := reset.CombinedOutput(); err != nil {
			t.Fatalf("reset a counter: %v\n%s", err, out)
		}
	}

	upgraded.start(program, other)
	upgraded.wantMembers(2)
	// An addition shows that the agent has judged the element, also where the sum stays.
	const more = 1000
	want := make(map[uint32]uint64)
	for i, e := range elements {
		key := uint32(1 + i)
		other.wants(counts, key, e.want, "the sum after a note of "+e.what)
		upgraded.wants(counts, key, e.want, "the sum after a note of "+e.what)
		if err := other.kernel[counts].Put(key, e.want+more); err != nil {
			t.Fatal(err)
		}
		want[key] = e.want + more
	}
	for _, h := range c.hosts {
		poll.Eventually(t, patience, "the counters go on counting on host "+h.name, func() error { return h.holds(counts, want) })
	}
}

// pinTally pins an empty tally for one counter of a map. The name has a verb for the map's ID.
func (h *host) pinTally(mapName, name string) *ebpf.Map {
	h.t.Helper()
	info, err := h.kernel[mapName].Info()
	if err != nil {
		h.t.Fatal(err)
	}
	id, _ := info.ID()
	tally, err := ebpf.NewMap(&ebpf.MapSpec{Name: "tally", Type: ebpf.Hash, Flags: unix.BPF_F_NO_PREALLOC,
		KeySize: 4, ValueSize: 16, MaxEntries: 2 * info.MaxEntries})
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = tally.Close() })
	dir := filepath.Join(h.bpf, "mapgossip")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		h.t.Fatal(err)
	}
	if err := tally.Pin(filepath.Join(dir, fmt.Sprintf(name, id))); err != nil {
		h.t.Fatal(err)
	}
	return tally
}
