package node

import (
	"bytes"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/state/fakefs"
)

// eachDiskFault runs a story for each way in which a disk becomes unusable while its files stay.
func eachDiskFault(t *testing.T, story func(t *testing.T, r *rig, spoil, repair func(*fakefs.Disk))) {
	writes := []fakefs.Op{fakefs.Lock, fakefs.Create, fakefs.Append, fakefs.Write, fakefs.Rename, fakefs.Remove}
	all := append([]fakefs.Op{fakefs.List, fakefs.Read}, writes...)
	for name, spoil := range map[string]func(*fakefs.Disk){
		"frozen":    func(d *fakefs.Disk) { d.Stall() },
		"hangs":     func(d *fakefs.Disk) { d.Stall(all...) },
		"read-only": func(d *fakefs.Disk) { d.Fail(syscall.EROFS, writes...) },
		"EIO":       func(d *fakefs.Disk) { d.Fail(syscall.EIO, all...) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				story(t, newRig(t, 1, lan), spoil, func(d *fakefs.Disk) { d.Resume(); d.Fail(nil, all...) })
			})
		})
	}
}

func (l *lasting) wantStateError(t *testing.T, want bool) {
	t.Helper()
	if s, err := l.Status(t.Context()); err != nil || (s.StateError != "") != want || s.Healthy == want {
		t.Errorf("healthy: %t, state error %q, %v; want a state error: %t", s.Healthy, s.StateError, err, want)
	}
}

func (l *lasting) wantElement(t *testing.T, key, value int) {
	t.Helper()
	if got, _ := l.m.Get(number(key)); !bytes.Equal(got, number(value)) {
		t.Errorf("%s has %x at key %d, want %d", l.config.Node, got, key, value)
	}
}

// TestBadDiskTakeover: a takeover does not wait for the disk, and its role survives a restart.
func TestBadDiskTakeover(t *testing.T) {
	eachDiskFault(t, func(t *testing.T, r *rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.startLasting(0), r.prepareLasting(1)
		b.config.Maps[0].Apply = ApplyTakeover
		b.up()
		pass(3 * time.Second)
		a.write(t, 1, 1)
		pass(time.Second)
		spoil(b.disk)
		began := time.Now()
		if _, err := b.SetRole(t.Context(), RoleActive); err != nil || time.Since(began) > time.Second {
			t.Errorf("the takeover took %v: %v", time.Since(began), err)
		}
		b.wantElement(t, 1, 1)
		pass(time.Minute)
		b.wantStateError(t, true)
		b.down(false)
		b.disk.Kill()
		repair(b.disk)
		b.up()
		pass(5 * time.Second)
		if role := b.state(t).Role; role != RoleActive {
			t.Errorf("the role after the restart is %s", role)
		}
		b.wantStateError(t, false)
	})
}

// TestBadDiskRollsNothingBack: a value that the disk has missed is no new change at the next start.
func TestBadDiskRollsNothingBack(t *testing.T) {
	eachDiskFault(t, func(t *testing.T, r *rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.startLasting(0), r.startLasting(1)
		a.write(t, 1, 1)
		pass(7 * time.Second)
		spoil(b.disk)
		a.write(t, 1, 2)
		pass(time.Second)
		b.wantElement(t, 1, 2)
		b.down(true)
		a.write(t, 1, 3)
		pass(time.Second)
		repair(b.disk)
		b.up()
		r.converge(t, time.Minute)
		a.wantElement(t, 1, 3)
	})
}

// TestBadDiskAtStart: the agent replicates, and the next run can rely on the state once the disk works.
func TestBadDiskAtStart(t *testing.T) {
	eachDiskFault(t, func(t *testing.T, r *rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.startLasting(0), r.startLasting(1)
		pass(3 * time.Second)
		b.down(false)
		spoil(b.disk)
		b.up()
		a.write(t, 1, 1)
		pass(15 * time.Second)
		b.wantElement(t, 1, 1)
		b.wantStateError(t, true)
		repair(b.disk)
		pass(15 * time.Second)
		b.wantStateError(t, false)
		b.down(true)
		b.write(t, 1, 2)
		b.up()
		pass(15 * time.Second)
		a.wantElement(t, 1, 2)
	})
}

// TestBadDiskOnStandby: a standby keeps the saved entries of a state that is behind, because its kernel map has none.
func TestBadDiskOnStandby(t *testing.T) {
	eachDiskFault(t, func(t *testing.T, r *rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.startLasting(0), r.prepareLasting(1)
		b.config.Maps[0].Apply = ApplyTakeover
		b.up()
		a.write(t, 1, 1)
		pass(7 * time.Second)
		spoil(b.disk)
		a.write(t, 2, 2)
		pass(time.Second)
		a.down(true)
		b.down(true)
		repair(b.disk)
		b.up()
		pass(time.Second)
		if _, err := b.SetRole(t.Context(), RoleActive); err != nil {
			t.Error(err)
		}
		b.wantElement(t, 1, 1)
	})
}

// TestBadDiskAndNewMap: saved entries fill a new kernel map, and undo no delete whose tombstone is collected.
func TestBadDiskAndNewMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, lan)
		a, b := r.startLasting(0), r.startLasting(1)
		pass(3 * time.Second)
		a.write(t, 1, 1)
		b.write(t, 2, 2)
		b.write(t, 3, 3)
		pass(time.Second)
		b.disk.Stall()
		if err := errors.Join(a.m.Remove(number(1), 0), a.m.Remove(number(2), 0)); err != nil {
			t.Fatal(err)
		}
		pass(3 * time.Minute)
		if n := a.state(t).Tombstones; n != 0 {
			t.Fatalf("%d tombstones are left", n)
		}
		b.down(true)
		b.disk.Resume()
		b.m = b.kernel.AddMap(mapwatch.Shape{Target: rigPin})
		b.up()
		r.converge(t, time.Minute)
		if content := b.m.Content(); len(content) != 1 {
			t.Errorf("the map has %x, want only key 3", content)
		}
	})
}
