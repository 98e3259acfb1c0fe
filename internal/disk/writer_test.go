package disk

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/state"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

func configOn(d *fakefs.Disk) Config {
	m := d.Mount()
	return Config{FS: m, Mark: m, Identity: state.Identity{Node: "a"}, Log: slog.New(slog.DiscardHandler),
		Note: func() string { return "behind" }}
}

func entry(key, valueBytes int) crdt.Entry {
	return crdt.Entry{Key: binary.BigEndian.AppendUint32(nil, uint32(key)), Value: make([]byte, valueBytes),
		Version: crdt.Version{Time: crdt.Timestamp{Wall: 1}, Member: "a"}}
}

type rig struct {
	*Writer
	t    *testing.T
	disk *fakefs.Disk
	keys int
}

// withRig runs a test function on a Writer that has saved one entry.
func withRig(t *testing.T, story func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{t: t, disk: fakefs.New()}
		defer r.disk.Kill()
		r.open()
		r.Meta([]byte("meta"))
		r.save(1)
		story(t, r)
	})
}

func (r *rig) open() (saved *state.Saved) {
	var err error
	if r.Writer, saved, err = Open(configOn(r.disk)); err != nil {
		r.t.Fatal(err)
	}
	return saved
}

func (r *rig) save(valueBytes int) {
	r.Append("m", entry(r.keys, valueBytes), state.Applied)
	r.keys++
	r.Flush()
}

func (r *rig) takeSnapshot(complete bool) {
	r.Snapshot(func(b *Batch, write func()) bool {
		for key := range r.keys {
			b.Add("m", entry(key, 1), state.Applied)
		}
		write()
		return complete
	})
}

// want checks the number of saved entries. Err and the Mark must report a fault exactly if some
// entries are unsaved.
func (r *rig) want(entries int) {
	r.t.Helper()
	time.Sleep(writeStall)
	r.Maintain()
	c, behind := r.config, entries < r.keys
	saved, err := state.Read(c.FS, c.Identity, c.Log, c.Checks)
	if err != nil {
		r.t.Fatal(err)
	}
	if saved.Len("m") != entries || (r.Err() != nil) != behind || (c.Mark.ReadMark() != "") != behind {
		r.t.Errorf("%d of %d entries are saved, want %d; error %v, mark %q", saved.Len("m"), r.keys, entries, r.Err(), c.Mark.ReadMark())
	}
}

func TestFlushWaitsForASlowDisk(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		before := r.disk.Used()
		r.disk.Stall()
		time.AfterFunc(writeWait/2, r.disk.Resume)
		if r.save(1); r.disk.Used() == before || r.Behind() != "" {
			t.Error("Flush returned before the write")
		}
	})
}

func TestStallCatchesUp(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.disk.Stall()
		began := time.Now()
		for range 100 {
			r.save(1)
		}
		if took := time.Since(began); took != writeWait {
			t.Errorf("waited %v, want %v", took, writeWait)
		}
		r.want(1)
		r.disk.Resume()
		r.want(101)
	})
}

func TestOverflowKeepsTheFiles(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.disk.Stall()
		for range 1000 {
			if r.save(32 << 10); r.queuedBytes > queueBytes+batchBytes {
				t.Fatalf("%d bytes wait", r.queuedBytes)
			}
		}
		r.disk.Resume()
		r.want(2)
		r.takeSnapshot(false)
		r.want(2)
		r.takeSnapshot(true)
		r.want(r.keys)
	})
}

func TestStalledSync(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.disk.Stall(fakefs.Sync)
		r.Sync()
		time.Sleep(syncStall)
		r.save(1)
		if !errors.Is(r.Err(), errStalled) || !errors.Is(r.Close(time.Now()), errStalled) || r.Behind() != "" {
			t.Errorf("error %v, mark %q; want a stall without a mark", r.Err(), r.Behind())
		}
	})
}

func TestLostFilesAreRewritten(t *testing.T) {
	for _, lose := range []func(*rig){
		func(r *rig) { r.disk.Limit(0) },
		func(r *rig) { r.config.FS.Remove("1.journal"); r.Sync() },
	} {
		withRig(t, func(t *testing.T, r *rig) {
			lose(r)
			synctest.Wait()
			r.save(1)
			r.want(0)
			r.disk.Limit(-1)
			r.takeSnapshot(true)
			r.want(2)
		})
	}
}

func TestFailedReadKeepsTheFiles(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.disk.Kill()
		before := r.disk.Files()
		r.disk.Fail(syscall.EIO, fakefs.Read)
		r.open()
		r.takeSnapshot(true)
		synctest.Wait()
		if !errors.Is(r.Err(), syscall.EIO) || !reflect.DeepEqual(r.disk.Files(), before) {
			t.Errorf("error %v, files %q", r.Err(), r.disk.Files())
		}
		r.disk.Fail(nil)
		r.takeSnapshot(true)
		r.want(1)
		if after := r.disk.Files(); string(after["1.journal.unread"]) != string(before["1.journal"]) {
			t.Errorf("files %q", after)
		}
	})
}

func TestOpenRefuses(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		refuses := func(c Config, want error) {
			t.Helper()
			if _, _, err := Open(c); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		refuses(configOn(r.disk), state.ErrLocked)
		empty := fakefs.New()
		empty.Fail(syscall.EROFS, fakefs.Lock)
		refuses(configOn(empty), syscall.EROFS)
		r.disk.Fail(syscall.EROFS, fakefs.Lock)
		other, later := configOn(r.disk), configOn(r.disk)
		other.Identity.Node, later.Checks.Meta = "b", func([]byte) error { return state.ErrLaterVersion }
		refuses(other, syscall.EROFS)
		refuses(later, state.ErrLaterVersion)
		if r.open().Len("m") != 1 {
			t.Error("the member's own state is not read")
		}
	})
}

func TestLinkMark(t *testing.T) {
	m := linkMark{filepath.Join(t.TempDir(), "missing/mapgossip/mark"), filepath.Join(t.TempDir(), "mapgossip/mark")}
	for _, text := range []string{"one", "two", "", ""} {
		if err := m.SetMark(text); err != nil || m.ReadMark() != text {
			t.Errorf("set %q, read %q: %v", text, m.ReadMark(), err)
		}
	}
	if MarkBeside([]string{t.TempDir(), "id:1", ""}, "state", state.Identity{}).SetMark("one") == nil {
		t.Error("a mark was set outside a BPF file system")
	}
}

func TestErrNamesAFailedMark(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.config.Mark = linkMark{filepath.Join(t.TempDir(), "missing/mapgossip/mark")}
		r.disk.Stall()
		r.save(1)
		time.Sleep(writeStall)
		if err := r.Err(); !errors.Is(err, errStalled) || !strings.Contains(err.Error(), "cannot mark the state as behind: mkdir") {
			t.Errorf("got %v", err)
		}
		r.disk.Resume()
		r.want(2)
	})
}

func TestTolerates(t *testing.T) {
	path := t.TempDir()
	dir, _, err := state.Open(state.OS(path), state.Identity{Node: "a", Cluster: "c"}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	dir.Meta([]byte("meta"))
	if err := dir.Close(); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		fault  error
		member string
		want   bool
	}{{syscall.EROFS, "a", true}, {syscall.EROFS, "b", false}, {errStalled, "b", true}, {state.ErrLocked, "a", false}} {
		if got := Tolerates(c.fault, path, "c", c.member); got != c.want {
			t.Errorf("%v, member %s: got %t", c.fault, c.member, got)
		}
	}
}

// BenchmarkFlush reports what a Writer costs in relation to direct calls of state.Dir.
func BenchmarkFlush(b *testing.B) {
	for name, entries := range map[string]int{"one": 1, "many": 512} {
		b.Run(name, func(b *testing.B) {
			c, e := configOn(fakefs.New()), entry(1, 64)
			c.FS = state.OS(b.TempDir())
			w, _, err := Open(c)
			if err != nil {
				b.Fatal(err)
			}
			defer w.Close(time.Now().Add(time.Hour))
			measure := func(add func(string, crdt.Entry, state.Standing), flush func()) time.Duration {
				began := time.Now()
				for range entries {
					add("m", e, state.Applied)
				}
				flush()
				return time.Since(began)
			}
			var direct, queued []time.Duration
			for b.Loop() {
				direct = append(direct, measure(w.dir.Append, func() { w.dir.Flush() }))
				queued = append(queued, measure(w.Append, w.Flush))
			}
			slices.Sort(direct)
			slices.Sort(queued)
			b.ReportMetric(float64(queued[b.N/2]), "median-ns")
			b.ReportMetric(float64(queued[b.N/2])/float64(direct[b.N/2]), "x-direct")
		})
	}
}
