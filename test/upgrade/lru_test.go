package upgrade

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// TestDropsBesideRelease: beside a member of 7e80a18, the last release that takes a drop for a
// delete, the stores of an LRU map stay within their bound and equal. That member keeps the element
// of the oldest entry, which only its host uses. The soak runs it for all releases.
func TestDropsBesideRelease(t *testing.T) {
	const maxEntries, batch = 1000, 250
	need.BPF(t)
	newer := agenttest.Program(t)
	releases := Releases()
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") == "" {
		releases = releases[2:3]
	}
	for _, commit := range releases {
		t.Run(commit[:7], func(t *testing.T) {
			t.Parallel()
			c := &cluster{t: t, bpf: need.BPFFS(t), maps: []string{"flows", "acl"}}
			writer, user := c.add("writer"), c.add("user")
			for _, h := range c.hosts {
				h.useLRU("flows", maxEntries)
			}
			writer.start(newer, writer)
			user.start(agenttest.Release(t, commit), writer)
			writer.wantMembers(2)

			use := func() {
				// Like a lookup of a program, this spares the element, and a scan sees no change.
				if err := user.kernel["flows"].Update(uint32(0), uint64(1), ebpf.UpdateExist); err != nil {
					t.Fatalf("the element that is in use: %v", err)
				}
			}
			for key := range uint32(3 * maxEntries) {
				if err := writer.kernel["flows"].Put(key, uint64(1)); err != nil {
					t.Fatal(err)
				}
				if key%batch == 0 {
					user.wants("flows", key, 1, "a new flow")
					use()
				}
			}
			poll.Eventually(t, patience, "the stores are equal and within the bound", func() error {
				use()
				out, _ := exec.Command(newer, "status", "-o", "json", "--http", "unix:"+writer.socket()).Output() // it fails unless all are in sync
				var s node.Status
				if err := json.Unmarshal(out, &s); err != nil {
					return err
				}
				for _, m := range s.Members {
					if len(m.Differ) > 0 || m.State != "alive" {
						return fmt.Errorf("%s is %s and differs in %q", m.Node, m.State, m.Differ)
					}
				}
				if flows := s.Maps[0]; flows.Entries+flows.Tombstones > 2*maxEntries {
					return fmt.Errorf("%d entries, %d tombstones", flows.Entries, flows.Tombstones)
				}
				return nil
			})
			use()
		})
	}
}

// useLRU replaces one of the host's kernel maps by an empty LRU map.
func (h *host) useLRU(mapName string, maxEntries uint32) {
	h.t.Helper()
	kernel, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.LRUHash, KeySize: 4, ValueSize: 8, MaxEntries: maxEntries})
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { _ = kernel.Close() })
	if err := h.kernel[mapName].Unpin(); err != nil {
		h.t.Fatal(err)
	}
	if err := kernel.Pin(h.pin(mapName)); err != nil {
		h.t.Fatal(err)
	}
	h.kernel[mapName] = kernel
}
