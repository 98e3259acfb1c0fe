//go:build linux

package mapwatch_test

import (
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestUsedMapsWithoutIterator covers a kernel without types.
func TestUsedMapsWithoutIterator(t *testing.T) {
	need.Root(t)
	ofProgram, programID := createMap(t, "rules", ebpf.Hash)
	ofAgent, agentID := createMap(t, "rules", ebpf.Hash)
	loadProgram(t, ebpf.ProgramSpec{Type: ebpf.XDP, Instructions: usesOf(ofProgram)})
	loadProgram(t, ebpf.ProgramSpec{Type: ebpf.CGroupSKB, Name: "write_in_place", Instructions: usesOf(ofAgent)})
	used, err := mapwatch.UsedMapsByWalk()
	if err != nil || !used[programID] || used[agentID] {
		t.Errorf("the program's map is used: %t, the agent's: %t, error %v", used[programID], used[agentID], err)
	}
}
