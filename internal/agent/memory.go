package agent

import (
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/internal/agent/sizing"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// In cgroup version 1, a limit above unlimited means that there is none.
const unlimited = 1 << 60

// memoryLimit returns the lowest memory limit of this process's cgroup and its ancestors in bytes,
// or 0 if there is none. root is the root of the file system.
func memoryLimit(root fs.FS) (limit int64) {
	cgroups, _ := fs.ReadFile(root, "proc/self/cgroup") // Without cgroups, there is no limit.
	for line := range strings.Lines(string(cgroups)) {
		fields := strings.SplitN(strings.TrimSpace(line), ":", 3)
		mount := "sys/fs/cgroup"
		file := "memory.max"
		switch {
		case len(fields) == 3 && slices.Contains(strings.Split(fields[1], ","), "memory"):
			mount = "sys/fs/cgroup/memory"
			file = "memory.limit_in_bytes"
		case len(fields) != 3 || fields[1] != "":
			continue
		}
		// A container may see its own cgroup at the mount point, under another path than the one in
		// the line.
		for dir := path.Join("/", fields[2]); ; dir = path.Dir(dir) {
			text, _ := fs.ReadFile(root, path.Join(mount, dir, file))
			if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n < unlimited && (limit == 0 || n < limit) {
				limit = n
			}
			if dir == "/" {
				break
			}
		}
	}
	return limit
}

// memoryWarning returns a warning if these maps would not fit the limit once they are full, and else "".
func memoryWarning(limit int64, maps []sizing.Map) string {
	// Only the user knows whether a client reaches several hosts. Assuming that all members count in
	// each element would give most large clusters a false warning.
	const countingHosts = 1
	need := sizing.PeakBytes(maps, countingHosts)
	if limit == 0 || need <= limit {
		return ""
	}
	return fmt.Sprintf("the agent needs about %d MiB if its maps are full, and its memory limit is %d MiB, so the kernel may kill it: "+
		"raise the limit (Kubernetes: resources.limits.memory; systemd: MemoryMax=), or replicate smaller maps", need>>20, limit>>20)
}

// memoryWatch warns before the maps outgrow the memory limit, because a killed agent cannot say why
// it ended.
type memoryWatch struct {
	limit int64
	board *finding.Board
}

// checkTargets compares the limit with the maps that exist at the start, because restoring their
// state may already exceed it.
func (w *memoryWatch) checkTargets(c node.Config) {
	if w.limit == 0 {
		return
	}
	kernel, err := mapwatch.OpenHost()
	if err != nil {
		return // node.New reports this error, and the errors that the code below ignores.
	}
	defer kernel.Close()
	var maps []sizing.Map
	here, _ := option.InForce(c.Maps, c.Node)
	for _, m := range here {
		targets := []string{m.Target}
		if option.IsPattern(m.MapConfig) {
			pins, _ := kernel.Match(m.Target)
			targets = slices.DeleteFunc(pins, func(pin string) bool { return !option.Matches(m, pin) })
		}
		for _, target := range targets {
			if open, err := kernel.Open(target); err == nil {
				maps = append(maps, configuredSize(open.Shape(), m.FieldList))
				open.Close()
			}
		}
	}
	w.check(maps)
}

// configuredSize describes a kernel map that has these fields in the configuration.
func configuredSize(shape mapwatch.Shape, fields []schema.Field) sizing.Map {
	size := sizing.Map{Shape: shape}
	for _, f := range fields {
		if f.Kind == schema.Count {
			size.Counters++
			size.Windows = f.Since != ""
		}
	}
	return size
}

// checkStatus compares the limit with the maps in a status, which include maps that appeared after
// the start.
func (w *memoryWatch) checkStatus(s node.Status) {
	if w.limit == 0 {
		return
	}
	var maps []sizing.Map
	for _, m := range s.Maps {
		shape := mapwatch.Shape{Type: m.Type, KeyBytes: m.KeyBytes, ValueBytes: m.ValueBytes, MaxEntries: m.MaxEntries}
		counters := schema.Describe(m.Fields).Counters
		hasWindows := len(counters) > 0 && counters[0].Since
		maps = append(maps, sizing.Map{Shape: shape, Counters: len(counters), Windows: hasWindows})
	}
	w.check(maps)
}

func (w *memoryWatch) check(maps []sizing.Map) {
	text := memoryWarning(w.limit, maps)
	if text == "" {
		w.board.Clear(status.CodeMemoryLimit, "")
		return
	}
	w.board.Set(status.Finding{Code: status.CodeMemoryLimit, Evidence: text})
}
