package node

import (
	"encoding/json"
	"strings"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/disk"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/state"
)

// StateOpened is closed once every call that New made to the state directory has returned. That is
// before New returns, unless the disk stalls. Until then a thread is blocked in the kernel, and a
// system call for all threads, such as a change of capabilities, would block the whole process.
func (n *Node) StateOpened() <-chan struct{} {
	if n.disk.inUse() {
		return n.disk.dir.Opened()
	}
	opened := make(chan struct{})
	close(opened)
	return opened
}

// markOf returns the place that says whether the state is behind the kernel maps.
func markOf(config Config, id state.Identity) disk.Mark {
	if mark, ok := config.StateFS.(disk.Mark); ok {
		return mark
	}
	var paths []string
	if _, isHost := config.Kernel.(*mapwatch.Host); isHost || config.Kernel == nil {
		for _, m := range config.Maps {
			paths = append(paths, m.Target)
		}
		paths = append(paths, config.CapturePins, "/sys/fs/bpf")
	}
	return disk.MarkBeside(paths, config.StateDir, id)
}

// behindNote is the text of a disk.Mark. It has the roles, so that a takeover during a stall survives a restart.
type behindNote struct {
	Roles roles `json:"roles"`
}

func (d *stateDir) note() string {
	text, _ := json.Marshal(behindNote{d.maps.roles}) // Strings and booleans always encode.
	return string(text)
}

// recallRoles replaces the saved roles if the state is behind.
func (d *stateDir) recallRoles(kept *stateMeta) {
	if text := d.dir.Behind(); text != "" {
		var note behindNote
		_ = json.Unmarshal([]byte(text), &note) // Without roles, all maps are on standby.
		kept.Roles = note.Roles
	}
}

// omitOutdated removes from a state that is behind what must not be restored.
//
// A kernel map that has stayed is newer than its saved entries, by changes of unknown age, so it starts
// as without a state directory. A new kernel map, or one on standby, cannot replace the entries. They
// keep their versions, as after a power cut, and no difference counts as a program's change.
func (d *stateDir) omitOutdated(saved map[string]mapMeta) {
	if d.dir.Behind() == "" {
		return
	}
	for name, was := range saved {
		b := d.maps.byName[name]
		if b == nil || strings.HasSuffix(name, option.CountsSuffix) {
			continue
		}
		stayed := b.kernel != nil && was.ID == b.shape.ID && (was.Boot == "" || was.Boot == d.boot())
		onStandby := was.Standby != (crdt.Timestamp{}) && d.maps.role(b.MapConfig) == RoleStandby
		if stayed && (!onStandby || b.counts != nil) {
			d.log.Warn("the saved entries of a map are left out, because the disk had not kept up: the map starts as without a state directory", "map", name)
			delete(saved, name)
			delete(saved, name+option.CountsSuffix)
			continue
		}
		was.Boot = ""
		saved[name] = was
	}
}
