package node_test

import (
	"bytes"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// eachDiskFault runs a story for each way in which a disk becomes unusable while its files stay.
func eachDiskFault(t *testing.T, story func(t *testing.T, r *nodetest.Rig, spoil, repair func(*fakefs.Disk))) {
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
				story(t, nodetest.New(t, 1, nodetest.LAN), spoil, func(d *fakefs.Disk) { d.Resume(); d.Fail(nil, all...) })
			})
		})
	}
}

func wantStateError(t *testing.T, l *nodetest.Host, want bool) {
	t.Helper()
	if s, err := l.Status(t.Context()); err != nil || (s.StateError != "") != want || s.Healthy == want {
		t.Errorf("healthy: %t, state error %q, %v; want a state error: %t", s.Healthy, s.StateError, err, want)
	}
}

func wantElement(t *testing.T, l *nodetest.Host, key, value int) {
	t.Helper()
	if got, _ := l.Map.Get(nodetest.Number(key)); !bytes.Equal(got, nodetest.Number(value)) {
		t.Errorf("%s has %x at key %d, want %d", l.Config.Node, got, key, value)
	}
}

// TestBadDiskTakeover checks that a takeover does not wait for the disk, and its role survives a
// restart.
func TestBadDiskTakeover(t *testing.T) {
	need.Long(t)
	eachDiskFault(t, func(t *testing.T, r *nodetest.Rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.StartHost(0), r.PrepareHost(1)
		b.Config.Maps[0].Apply = node.ApplyTakeover
		b.Up()
		nodetest.Pass(3 * time.Second)
		a.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		spoil(b.Disk)
		began := time.Now()
		if _, err := b.SetRole(t.Context(), node.RoleActive); err != nil || time.Since(began) > time.Second {
			t.Errorf("the takeover took %v: %v", time.Since(began), err)
		}
		wantElement(t, b, 1, 1)
		nodetest.Pass(time.Minute)
		wantStateError(t, b, true)
		b.Down(false)
		b.Disk.Kill()
		repair(b.Disk)
		b.Up()
		nodetest.Pass(5 * time.Second)
		if role := b.MapStatus(t).Role; role != node.RoleActive {
			t.Errorf("the role after the restart is %s", role)
		}
		wantStateError(t, b, false)
	})
}

// TestBadDiskRollsNothingBack checks that a restart does not mistake a value that the disk missed
// for a new local change.
func TestBadDiskRollsNothingBack(t *testing.T) {
	eachDiskFault(t, func(t *testing.T, r *nodetest.Rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.StartHost(0), r.StartHost(1)
		a.Write(t, 1, 1)
		nodetest.Pass(7 * time.Second)
		spoil(b.Disk)
		a.Write(t, 1, 2)
		nodetest.Pass(time.Second)
		wantElement(t, b, 1, 2)
		b.Down(true)
		a.Write(t, 1, 3)
		nodetest.Pass(time.Second)
		repair(b.Disk)
		b.Up()
		r.Converge(t, time.Minute)
		wantElement(t, a, 1, 3)
	})
}

// TestBadDiskAtStart checks that an agent that starts with a failing disk replicates, and that the
// next run can rely on the state once the disk works.
func TestBadDiskAtStart(t *testing.T) {
	need.Long(t)
	eachDiskFault(t, func(t *testing.T, r *nodetest.Rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(3 * time.Second)
		b.Down(false)
		spoil(b.Disk)
		b.Up()
		a.Write(t, 1, 1)
		nodetest.Pass(15 * time.Second)
		wantElement(t, b, 1, 1)
		wantStateError(t, b, true)
		repair(b.Disk)
		nodetest.Pass(15 * time.Second)
		wantStateError(t, b, false)
		b.Down(true)
		b.Write(t, 1, 2)
		b.Up()
		nodetest.Pass(15 * time.Second)
		wantElement(t, a, 1, 2)
	})
}

// TestBadDiskOnStandby checks that a standby keeps the entries of an outdated state directory,
// because its kernel map has none.
func TestBadDiskOnStandby(t *testing.T) {
	eachDiskFault(t, func(t *testing.T, r *nodetest.Rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.StartHost(0), r.PrepareHost(1)
		b.Config.Maps[0].Apply = node.ApplyTakeover
		b.Up()
		a.Write(t, 1, 1)
		nodetest.Pass(7 * time.Second)
		spoil(b.Disk)
		a.Write(t, 2, 2)
		nodetest.Pass(time.Second)
		a.Down(true)
		b.Down(true)
		repair(b.Disk)
		b.Up()
		nodetest.Pass(time.Second)
		if _, err := b.SetRole(t.Context(), node.RoleActive); err != nil {
			t.Error(err)
		}
		wantElement(t, b, 1, 1)
	})
}

// TestBadDiskAndNewMap checks that saved entries fill a new kernel map, and undo no delete whose
// tombstone is collected.
func TestBadDiskAndNewMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.StartForgetfulHost(0), r.StartHost(1)
		nodetest.Pass(3 * time.Second)
		a.Write(t, 1, 1)
		b.Write(t, 2, 2)
		b.Write(t, 3, 3)
		nodetest.Pass(time.Second)
		b.Disk.Stall()
		if err := errors.Join(a.Map.Remove(nodetest.Number(1), 0), a.Map.Remove(nodetest.Number(2), 0)); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(3 * time.Minute)
		if n := a.MapStatus(t).Tombstones; n != 0 {
			t.Fatalf("%d tombstones are left", n)
		}
		b.Down(true)
		b.Disk.Resume()
		b.Map = b.Kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin})
		b.Up()
		r.Converge(t, time.Minute)
		if content := b.Map.Content(); len(content) != 1 {
			t.Errorf("the map has %x, want only key 3", content)
		}
	})
}

// TestStallKeepsSavedVersions checks that a returning member undoes nothing that the last host had
// saved before its disk stalled.
func TestStallKeepsSavedVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.StartHost(0), r.StartHost(1)
		nodetest.Pass(3 * time.Second)
		a.Write(t, 1, 1)
		a.Write(t, 2, 1)
		nodetest.Pass(3 * time.Second)
		a.Down(false)
		b.Write(t, 1, 2)
		if err := b.Map.Remove(nodetest.Number(2), 0); err != nil {
			t.Fatal(err)
		}
		nodetest.Pass(8 * time.Second)
		b.Disk.Stall()
		b.Write(t, 3, 1)
		nodetest.Pass(time.Second)
		b.Down(true)
		b.Disk.Resume()
		b.Up()
		nodetest.Pass(8 * time.Second)
		a.Up()
		r.Converge(t, time.Minute)
		wantElement(t, a, 1, 2)
		wantElement(t, a, 3, 1)
		if _, found := a.Map.Get(nodetest.Number(2)); found {
			t.Error("the deleted key is back")
		}
	})
}

// TestStallKeepsLaterChanges checks that changes during the agent's downtime survive, unless
// another host has changed the same key. During the longer stall, the cluster collects tombstones
// that are newer than the saved state.
func TestStallKeepsLaterChanges(t *testing.T) {
	need.Long(t)
	for _, stall := range []time.Duration{time.Second, 5 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, nodetest.LAN)
			a, b := r.StartHost(0), r.StartHost(1)
			nodetest.Pass(3 * time.Second)
			for key := 1; key <= 4; key++ {
				a.Write(t, key, 1)
			}
			nodetest.Pass(3 * time.Minute)
			b.Disk.Stall()
			a.Write(t, 3, 2)
			a.Write(t, 5, 2)
			err := a.Map.Remove(nodetest.Number(4), 0)
			nodetest.Pass(stall)
			b.Down(true)
			b.Disk.Resume()
			b.Write(t, 1, 3)
			b.Write(t, 6, 3)
			a.Write(t, 3, 3)
			a.Write(t, 4, 3)
			if err := errors.Join(err, b.Map.Remove(nodetest.Number(2), 0), a.Map.Remove(nodetest.Number(5), 0)); err != nil {
				t.Fatal(err)
			}
			nodetest.Pass(time.Second)
			b.Up()
			r.Converge(t, time.Minute)
			for _, key := range []int{1, 3, 4, 6} {
				wantElement(t, a, key, 3)
			}
			if content := a.Map.Content(); len(content) != 4 {
				t.Errorf("after a stall of %v the map has %x, want neither key 2 nor key 5", stall, content)
			}
		})
	}
}

// TestStallDuringTakeover checks that the entries that a standby had saved do not overwrite what
// its program has written since.
func TestStallDuringTakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := r.StartHost(0), r.PrepareHost(1)
		b.Config.Maps[0].Apply = node.ApplyTakeover
		b.Up()
		a.Write(t, 1, 1)
		nodetest.Pass(7 * time.Second)
		a.Down(true)
		b.Disk.Stall()
		if _, err := b.SetRole(t.Context(), node.RoleActive); err != nil {
			t.Error(err)
		}
		b.Write(t, 1, 2)
		nodetest.Pass(time.Second)
		b.Down(true)
		b.Disk.Resume()
		b.Up()
		a.Up()
		r.Converge(t, time.Minute)
		wantElement(t, a, 1, 2)
	})
}

func TestStopOutlastsAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := nodetest.New(t, 1, nodetest.LAN).StartHost(0)
		nodetest.Pass(3 * time.Second)
		a.Disk.Stall()
		a.Write(t, 1, 1)
		nodetest.Pass(time.Second)
		time.AfterFunc(7*time.Second, a.Disk.Resume)
		a.Down(false)
		if a.Disk.Mount().ReadMark() != "" {
			t.Error("the agent has stopped with a state that is behind")
		}
		a.Disk.Resume()
	})
}

// TestUnwritableStateNeedsNoMark checks that an agent rolls nothing back even if it could not mark
// its state as outdated.
func TestUnwritableStateNeedsNoMark(t *testing.T) {
	eachDiskFault(t, func(t *testing.T, r *nodetest.Rig, spoil, repair func(*fakefs.Disk)) {
		a, b := r.StartHost(0), r.StartHost(1)
		a.Write(t, 1, 1)
		nodetest.Pass(7 * time.Second)
		spoil(b.Disk)
		defer repair(b.Disk)
		a.Write(t, 1, 2)
		nodetest.Pass(time.Second)
		b.Down(true)
		if err := b.Disk.Mount().SetMark(""); err != nil {
			t.Fatal(err)
		}
		a.Write(t, 1, 3)
		nodetest.Pass(time.Second)
		b.Up()
		nodetest.Pass(15 * time.Second)
		wantElement(t, a, 1, 3)
	})
}

func TestStallKeepsCounts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		a, b := prepareCounting(r, 0, mapwatch.TypeArray), prepareCounting(r, 1, mapwatch.TypeArray)
		a.Up()
		b.Up()
		for _, step := range []func(){func() {}, func() { b.Disk.Stall() }, func() { b.Down(true); b.Disk.Resume() }, b.Up} {
			step()
			count(t, a, 1)
			count(t, b, 1)
			nodetest.Pass(15 * time.Second)
		}
		wantCounted(t, []*nodetest.Host{a, b}, 1, counted(8, 8*1500, 0))
	})
}

// TestRenameAfterKill: the pinned memory has the old name, so the renamed host misses it, but keeps its state.
func TestRenameAfterKill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		story := beginStory{mapType: mapwatch.TypeHash, capture: "hooks", hasTail: true}
		r := &beginRun{beginStory: story, t: t, want: map[int]bool{}}
		r.startHosts()
		a, b := r.peer, r.subject
		r.pass(7 * time.Second) // The first keys reach the disk.
		a.set(listedKey, 2)
		r.pass(100 * time.Millisecond)
		b.kill()
		b.tail = nil
		b.Config.Node += ".example"
		a.set(listedKey, 3)
		const written, deleted = sharedKeys - 1, sharedKeys - 2
		b.set(written, 4)
		b.set(deleted, 0)
		r.pass(time.Second)
		b.start()
		r.pass(beginSettled)
		for _, h := range []*mortalHost{a, b} {
			for key, want := range map[int]uint64{listedKey: 3, written: 4, deleted: 0} {
				if tenant := h.elements()[key].tenant; tenant != want {
					t.Errorf("%s has tenant %d at key %d, want %d", h.Name, tenant, key, want)
				}
			}
		}
	})
}

// TestKillWithTailRollsNothingBack kills a receiver whose last value is only in its pinned memory.
// Only a start that misses that memory counts as behind, which a stalled snapshot lets the test see.
func TestKillWithTailRollsNothingBack(t *testing.T) {
	for name, lose := range map[string]func(*mortalHost){
		"kept":      func(*mortalHost) {},
		"lost pin":  func(h *mortalHost) { h.tail = nil },
		"lost both": (*mortalHost).loseOwnPins,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				story := beginStory{mapType: mapwatch.TypeHash, capture: "hooks", hasTail: true}
				r := &beginRun{beginStory: story, t: t, want: map[int]bool{}}
				r.startHosts()
				a, b := r.peer, r.subject
				for _, h := range []*mortalHost{a, b} {
					h.options.Expire = time.Hour // In such a map, a change during the downtime wins.
					r.configure(h)
				}
				r.pass(7 * time.Second)
				ops := b.Disk.Ops()
				a.set(listedKey, 2)
				r.pass(100 * time.Millisecond)
				if tenant := b.elements()[listedKey].tenant; tenant != 2 || b.Disk.Ops() != ops {
					t.Fatalf("the receiver has tenant %d after %d calls to its disk", tenant, b.Disk.Ops()-ops)
				}
				b.kill()
				lose(b)
				a.set(listedKey, 3)
				r.pass(time.Second)
				b.Disk.Stall(fakefs.Rename)
				b.start()
				r.pass(time.Second)
				if s, err := b.Status(t.Context()); err != nil || (s.StateError == "") != (name == "kept") {
					t.Errorf("state error %q, %v", s.StateError, err)
				}
				b.Disk.Resume()
				r.awaitSync()
				if tenant := a.elements()[listedKey].tenant; tenant != 3 {
					t.Errorf("the key went back to tenant %d", tenant)
				}
				if b.stop(); b.tail != nil || b.Disk.Mount().ReadMark() != "" {
					t.Error("a clean stop has left the tail or its mark")
				}
			})
		})
	}
}
