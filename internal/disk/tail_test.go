package disk

import (
	"encoding/json"
	"errors"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

// tailRig is a rig whose Writers have a Tail.
type tailRig struct {
	rig
	pinned state.Tail // pinned is nil while the Tail has no pin.
	mapped int        // mapped counts the Tails that are not released.
}

// withTailRig runs a test function on a Writer that has one entry on its disk, and one in its Tail.
func withTailRig(t *testing.T, story func(*testing.T, *tailRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &tailRig{rig: rig{t: t, disk: fakefs.New()}}
		defer r.disk.Kill()
		r.open()
		r.Meta([]byte("tailed"))
		r.save(1)
		r.wantStash()
		story(t, r)
	})
}

func (r *tailRig) newConfig() Config {
	if r.pinned == nil {
		r.pinned = make(state.Tail, state.TailBytes)
	}
	r.mapped++
	c := configOn(r.disk)
	c.Note = func() string { return "{}" }
	c.Tail = Tail{r.pinned, func(remove bool) error {
		r.mapped--
		if remove {
			r.pinned = nil
		}
		return nil
	}}
	return c
}

func (r *tailRig) open() (saved *state.Saved) {
	var err error
	if r.Writer, saved, err = Open(r.newConfig()); err != nil {
		r.t.Fatal(err)
	}
	if string(saved.Meta) == "tailed" {
		r.ExpectTail()
	}
	return saved
}

func (r *tailRig) wantStash() {
	r.t.Helper()
	ops := r.disk.Ops()
	if r.save(1); r.disk.Ops() != ops {
		r.t.Error("Flush has called the disk")
	}
}

func (r *tailRig) wantRestart(entries int, behind bool) {
	r.t.Helper()
	r.disk.Kill()
	if saved := r.open(); saved.Len("m") != entries || r.OpenedBehind() != behind || (r.Err() != nil) != behind {
		r.t.Errorf("%d entries, behind: %t, error %v; want %d, %t", saved.Len("m"), r.OpenedBehind(), r.Err(), entries, behind)
	}
}

func TestTailSurvivesKills(t *testing.T) {
	withTailRig(t, func(t *testing.T, r *tailRig) {
		r.wantRestart(2, false)
		r.wantRestart(2, false)
		r.Meta([]byte("tailed"))
		for range 1000 { // The Tail fills several times.
			r.save(200)
		}
		r.wantRestart(r.keys, false)
	})
}

func TestSyncEmptiesTheTail(t *testing.T) {
	withTailRig(t, func(t *testing.T, r *tailRig) {
		r.Sync()
		synctest.Wait()
		r.pinned = nil
		r.wantRestart(2, true)
	})
}

func TestMetaGoesToTheDisk(t *testing.T) {
	withTailRig(t, func(t *testing.T, r *tailRig) {
		r.config.Note = func() string { return "[]" }
		r.Meta([]byte("tailed"))
		r.Flush()
		r.pinned = nil
		r.wantRestart(2, true)
		if r.Behind() != "[]" {
			t.Errorf("the Mark has the outdated text %q", r.Behind())
		}
	})
}

// TestLostTailIsBehind also checks that the new, empty Tail does not pass for the lost one later.
func TestLostTailIsBehind(t *testing.T) {
	for name, lose := range map[string]func(*tailRig){
		"tail": func(r *tailRig) { r.pinned = nil },
		"mark": func(r *tailRig) { r.config.Mark.SetMark("") },
		"both": func(r *tailRig) { r.pinned = nil; r.config.Mark.SetMark("") },
	} {
		t.Run(name, func(t *testing.T) {
			withTailRig(t, func(t *testing.T, r *tailRig) {
				lose(r)
				r.wantRestart(1, true)
				r.wantRestart(1, true)
				r.Meta([]byte("tailed"))
				r.Flush()
				r.takeSnapshot(true)
				synctest.Wait()
				r.Maintain()
				r.wantStash()
				r.wantRestart(3, false)
			})
		})
	}
}

func TestStallBeyondTheTailIsBehind(t *testing.T) {
	withTailRig(t, func(t *testing.T, r *tailRig) {
		r.disk.Stall()
		r.wantStash()
		r.Post()
		r.save(1)
		r.disk.Kill()
		r.disk.Resume()
		r.wantRestart(3, true)
	})
}

func TestUnwritableStartIsBehind(t *testing.T) {
	withTailRig(t, func(t *testing.T, r *tailRig) {
		r.disk.Fail(syscall.EROFS, fakefs.Lock)
		r.wantRestart(1, true)
		r.disk.Fail(nil, fakefs.Lock)
		r.wantRestart(2, true)
	})
}

func TestWriterWithoutTailIsBehind(t *testing.T) {
	withTailRig(t, func(t *testing.T, r *tailRig) {
		if text := r.config.Mark.ReadMark(); !json.Valid([]byte(text)) {
			t.Errorf("release 0.9.0 cannot decode the Mark %q", text)
		}
		r.disk.Kill()
		if r.rig.open(); !r.OpenedBehind() {
			t.Error("the state counts as complete")
		}
	})
}

func TestStopRemovesTheTail(t *testing.T) {
	withTailRig(t, func(t *testing.T, r *tailRig) {
		r.EndTail()
		r.Meta([]byte("stopped"))
		err := r.Close(time.Now())
		if mark := r.config.Mark.ReadMark(); err != nil || mark != "" || r.pinned != nil || r.mapped != 0 {
			t.Errorf("error %v, mark %q, pinned: %t, mapped: %d", err, mark, r.pinned != nil, r.mapped)
		}
		r.wantRestart(2, false)
	})
}

func TestTailOutlastsABadStop(t *testing.T) {
	for name, stop := range map[string]func(*tailRig){
		"stalled disk": func(r *tailRig) {
			r.disk.Stall()
			r.EndTail()
			r.Meta([]byte("stopped"))
			r.Close(time.Now())
			r.disk.Kill()
			r.disk.Resume()
		},
		"failed start": func(r *tailRig) {
			r.wantRestart(2, false)
			r.Close(time.Now())
		},
		"second agent": func(r *tailRig) {
			if _, _, err := Open(r.newConfig()); !errors.Is(err, state.ErrLocked) || r.mapped != 1 {
				r.t.Errorf("error %v, mapped: %d", err, r.mapped)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTailRig(t, func(t *testing.T, r *tailRig) {
				stop(r)
				r.wantRestart(2, false)
			})
		})
	}
}
