package chaos

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

// The kinds of the step badDisk. Transcripts have their numbers.
const (
	diskWorks = iota
	diskFull
	diskFailsWrites
	diskTearsWrites // The fake treats this kind as diskFailsWrites.
	diskFrozen
	diskHangs
	diskReadOnly
	diskDead
	diskKinds
)

// TestBadDisks tells stories in which disks stall and break, while agents run, stop and start. It takes
// the same variables as TestChaos.
func TestBadDisks(t *testing.T) { tellSeeds(t, drawBadDisks) }

func drawBadDisks(seed uint64) chaosStory {
	d := &chaosDraw{Rand: rand.New(rand.NewPCG(seed, 78)), length: 20 * time.Second}
	d.chaosStory = chaosStory{seed: seed, members: 3, keys: 20, room: 36, scan: 5 * time.Second, sync: 3 * time.Second, disks: true,
		minAge: node.DefaultTombstoneMinAge, forget: node.DefaultForgetAfter}
	d.link.Delay = time.Millisecond
	if d.IntN(2) == 0 {
		d.minAge, d.forget = 25*time.Second, 300*time.Second
	}
	for m := range d.members {
		d.capture = append(d.capture, mapwatch.ModeFexit)
		if m > 0 && d.IntN(2) == 0 {
			continue
		}
		from, to := d.window()
		d.add(from, "badDisk", m, diskFull+d.IntN(diskKinds-diskFull))
		d.add(to, "badDisk", m, diskWorks)
		if d.IntN(4) > 0 { // The agent ends and starts during the fault, or after it.
			ends := from + d.upTo((to-from)*3/2)
			starts := ends + time.Second + d.upTo(to-from)
			d.add(ends, []string{"kill", "leave"}[d.IntN(2)], m)
			d.add(starts, "start", m)
			d.busy = append(d.busy, ends, starts)
		}
	}
	d.programs()
	d.sort()
	return d.chaosStory
}

// chaosDisk is what a host keeps of Config.StateDir from one agent to the next.
type chaosDisk struct {
	disk    *fakefs.Disk
	spoilt  bool
	trouble int
	saved   map[string]crdt.Entry // saved has the entries from before a stall, until the next start.
}

func (d *chaosDisk) get() *fakefs.Disk {
	if d.disk == nil {
		d.disk = fakefs.New()
	}
	return d.disk
}

// use gives an agent this disk.
func (d *chaosDisk) use(c *node.Config, _ *chaosAgent) { c.StateFS = d.get().Mount() }

// kill ends what the agent does to the disk.
func (d *chaosDisk) kill() { d.get().Kill() }

// set makes trouble, or ends it.
func (d *chaosDisk) set(trouble int) {
	if !chaosFeatures.disks {
		return
	}
	disk := d.get()
	d.trouble = trouble
	d.spoilt = d.spoilt || trouble != diskWorks
	writes := []fakefs.Op{fakefs.Lock, fakefs.Create, fakefs.Append, fakefs.Write, fakefs.Rename, fakefs.Remove}
	all := append([]fakefs.Op{fakefs.List, fakefs.Read, fakefs.Sync, fakefs.SyncDir}, writes...)
	disk.Limit(-1)
	disk.Fail(nil, all...)
	disk.Resume()
	switch trouble {
	case diskFull:
		disk.Limit(disk.Used())
	case diskFailsWrites, diskTearsWrites:
		disk.Fail(syscall.EIO, fakefs.Write, fakefs.Sync, fakefs.Create)
	case diskFrozen:
		disk.Stall()
	case diskHangs:
		disk.Stall(all...)
	case diskReadOnly:
		disk.Fail(syscall.EROFS, writes...)
	case diskDead:
		disk.Fail(syscall.EIO, all...)
	}
}

func isStall(trouble int) bool { return trouble == diskFrozen || trouble == diskHangs }

// setDisk takes the step badDisk, and records what a stall must not lose.
func (c *chaosRun) setDisk(h *chaosHost, trouble int) error {
	err := c.observe(h)
	if isStall(trouble) && c.disks && h.disk.keeps() {
		h.disk.saved = maps.Clone(h.held)
	} else if trouble != diskWorks {
		h.disk.saved = nil
	}
	h.disk.set(trouble)
	return err
}

// checkRestored requires that a new agent has the entries from before a stall, before any member can send them.
func (h *chaosHost) checkRestored() error {
	saved := h.disk.saved
	h.disk.saved = nil
	if saved == nil || h.disk.trouble == diskHangs {
		return nil
	}
	store := h.store()
	if store == nil { // The event loop is waiting for the disk.
		return nil
	}
	for _, was := range saved {
		if e, known := store.Get(was.Key); known && e.Compare(was) < 0 || !known && was.Version.Time.Wall > store.Progress().Floor() {
			return fmt.Errorf("lost in a stall: key %x, version %v, on %s", was.Key, was.Version.Time, chaosID(h.index))
		}
	}
	return nil
}

// checkStopped requires that an agent which has just stopped gave a stalled disk most of the time of a stop.
func (h *chaosHost) checkStopped() error {
	if took := time.Since(h.out); h.agent.leaving && isStall(h.disk.trouble) && h.disk.get().Mount().ReadMark() != "" && took < 7*time.Second {
		return fmt.Errorf("gave up on the disk: %s after %v", chaosID(h.index), took)
	}
	return nil
}

// backdated reports whether e repeats a change that its member's disk had missed. Such a version
// is from before that member's start, and must lose to the original and to each later write.
func (y *chaosHistory) backdated(e crdt.Entry) bool {
	k := y.key(string(e.Key))
	if wall := e.Version.Time.Wall; wall == 0 || wall >= y.behind[e.Version.Member] || k.tombstones[e.Version] {
		return false
	}
	if !e.Deleted {
		w, err := y.of(e)
		if err != nil || !w.seen {
			return err == nil && chaosID(w.host) != e.Version.Member
		}
		return e.Version.Compare(w.version) < 0
	}
	for _, i := range k.writes {
		if w := y.writes[i]; w.deleted && (!w.seen && w.at.UnixNano() >= e.Version.Time.Wall || w.seen && e.Version.Compare(w.version) < 0 || !w.counts) {
			k.tombstones[e.Version] = false
			if k.best == nil || e.Compare(*k.best) > 0 {
				k.best = &e
			}
			return true
		}
	}
	return false
}

// keeps reports whether what the agent knows outlives it.
func (d *chaosDisk) keeps() bool { return chaosFeatures.disks && !d.spoilt }
