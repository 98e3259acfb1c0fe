package state_test

import (
	"errors"
	"math/rand/v2"
	"syscall"
	"testing"

	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/seed"
)

// TestKillAnywhere kills the process at each operation on the directory.
func TestKillAnywhere(t *testing.T) { withEachTail(t, killAnywhere) }

func killAnywhere(t *testing.T, newMember func(testing.TB) *member) {
	for n := 0; ; n++ {
		m := newMember(t)
		m.disk.KillAfter(n)
		_, err := m.open()
		if err == nil {
			err = m.story(nil)
		}
		if err == nil {
			if n < 40 {
				t.Errorf("the story has only %d operations", n)
			}
			t.Logf("%d points", n)
			return
		}
		if !errors.Is(err, fakefs.ErrKilled) && m.dir != nil && !errors.Is(m.dir.Broken(), fakefs.ErrKilled) {
			t.Fatalf("kill after %d operations: %v", n, err)
		}
		m.disk.Kill()
		killed := m.clone()
		saved, err := m.open()
		if err != nil || m.whole != (m.tail != nil) {
			t.Fatalf("kill after %d operations: %v, the tail is whole: %t", n, err, m.whole)
		}
		if m.matches(saved, m.flushed, len(m.writes)) < 0 {
			t.Fatalf("kill after %d operations: loaded %v, flushed %v\n%s", n, pictureOf(saved), picture(m.writes[:m.flushed]), m.logged)
		}
		// Kill it again during the next start.
		for k := 0; k < 20; k++ {
			again := killed.clone()
			again.disk.KillAfter(k)
			again.open()
			again.disk.Kill()
			saved, err := again.open()
			if err != nil || again.whole != m.whole || again.matches(saved, m.flushed, len(m.writes)) < 0 {
				t.Fatalf("kill after %d operations, then %d: %v, loaded %v", n, k, err, pictureOf(saved))
			}
		}
	}
}

// TestPowerCutAnywhere does the same, and also loses what was not synced.
func TestPowerCutAnywhere(t *testing.T) { withEachTail(t, powerCutAnywhere) }

func powerCutAnywhere(t *testing.T, newMember func(testing.TB) *member) {
	for n := 0; ; n++ {
		done := false
		for seed := range seed.Range(30) {
			m := newMember(t)
			m.disk.KillAfter(n)
			_, err := m.open()
			if err == nil {
				err = m.story(nil)
			}
			if done = err == nil; done {
				break
			}
			m.powerCut(rand.New(rand.NewPCG(seed, 0)))
			saved, err := m.open()
			if err != nil {
				t.Fatalf("cut after %d operations, seed %d: %v", n, seed, err)
			}
			if m.matches(saved, m.synced, len(m.writes)) < 0 {
				t.Fatalf("cut after %d operations, seed %d: loaded %v, synced %v\n%s", n, seed, pictureOf(saved), picture(m.writes[:m.synced]), m.logged)
			}
		}
		if done {
			return
		}
	}
}

// TestDiskFullAnywhere gives the disk room for any number of bytes, and kills
// after each step.
func TestDiskFullAnywhere(t *testing.T) { withEachTail(t, diskFullAnywhere) }

func diskFullAnywhere(t *testing.T, newMember func(testing.TB) *member) {
	for limit := 0; ; limit++ {
		m := newMember(t)
		m.disk.Limit(limit)
		_, err := m.open()
		if err != nil {
			t.Fatalf("limit %d: %v", limit, err)
		}
		failed := m.dir.Broken() != nil
		check := func() {
			t.Helper()
			failed = failed || m.dir.Broken() != nil
			next := m.clone()
			saved, err := next.open()
			if err != nil {
				t.Fatalf("limit %d: %v", limit, err)
			}
			if m.dir.Broken() != nil {
				if len(pictureOf(saved)) > 0 {
					t.Fatalf("limit %d: broken, and loaded %v", limit, pictureOf(saved))
				}
			} else if m.matches(saved, m.flushed, len(m.writes)) < 0 {
				t.Fatalf("limit %d: loaded %v, flushed %v\n%s", limit, pictureOf(saved), picture(m.writes[:m.flushed]), m.logged)
			}
		}
		check()
		if err := m.story(check); err != nil {
			failed = true
			if !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("limit %d: %v", limit, err)
			}
			// With room on the disk, a snapshot repairs the Dir.
			m.disk.Limit(-1)
			if m.snapshot != nil {
				m.snapshot.Abort()
			}
			m.append("m", "k1", "later", false)
			if err := m.flush(); err != nil {
				t.Fatalf("limit %d: told twice: %v", limit, err)
			}
			check()
			if m.dir.Broken() != nil && !m.dir.Due() {
				t.Fatalf("limit %d: broken, and no snapshot is due", limit)
			}
			if err := m.begin(); err != nil {
				t.Fatalf("limit %d: %v", limit, err)
			}
			if m.snapshot.Abort(); m.dir.Broken() != nil && m.disk.Used() > 0 {
				t.Fatalf("limit %d: a repair that failed left %v", limit, m.disk.Files())
			}
			if err := m.begin(); err != nil {
				t.Fatalf("limit %d: %v", limit, err)
			}
			m.append("m", "k9", "during", false)
			m.flush()
			check()
			if err := m.commit(); err != nil {
				t.Fatalf("limit %d: %v", limit, err)
			}
			if m.dir.Broken() != nil {
				t.Fatalf("limit %d: still broken: %v", limit, m.dir.Broken())
			}
			check()
		}
		if !failed {
			t.Logf("%d bytes", limit)
			return
		}
	}
}

// TestKillWhileBreaking fills the disk and kills at each operation with which
// the Dir then removes its files.
func TestKillWhileBreaking(t *testing.T) { withEachTail(t, killWhileBreaking) }

func killWhileBreaking(t *testing.T, newMember func(testing.TB) *member) {
	for n := 0; n < 12; n++ {
		m := newMember(t)
		reopen(t, m)
		m.append("m", "k1", "v1", false)
		err := errors.Join(m.begin(), m.commit())
		for _, key := range []string{"k2", "k3", "k4"} {
			m.append("m", key, "v2", false)
			err = errors.Join(err, m.flush(), m.begin())
			m.snapshot.Abort()
		}
		if err != nil {
			t.Fatal(err)
		}
		m.append("m", "k5", "v5", false)
		m.disk.Limit(m.disk.Used() + 1)
		m.disk.KillAfter(n)
		if err := m.write(); err == nil {
			t.Fatal("the disk is not full")
		}
		m.disk.Kill()
		m.disk.Limit(-1)
		saved, err := m.open()
		if err != nil {
			t.Fatal(err)
		}
		if len(pictureOf(saved)) > 0 && m.matches(saved, m.flushed, len(m.writes)) < 0 {
			t.Errorf("kill after %d operations: loaded %v, flushed %v", n, pictureOf(saved), picture(m.writes[:m.flushed]))
		}
	}
}
