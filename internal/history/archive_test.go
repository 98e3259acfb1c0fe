package history

import (
	"encoding/binary"
	"errors"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/frame"
	"github.com/mapgossip/mapgossip/state/fakefs"
)

// host is a store whose changes are recorded. Its archive works only when the test lets it.
type host struct {
	t        testing.TB
	disk     *fakefs.Disk
	store    *crdt.Store
	capBytes int64
	now      int64
	archive  *Archive
	recorder *Recorder
	waiting  []func()
	isFrozen bool
}

func newHost(t testing.TB, capBytes int64) *host {
	h := &host{t: t, disk: fakefs.New(), store: crdt.NewStore(4, 4), capBytes: capBytes, now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()}
	h.store.OnMerge(func(slot crdt.Slot, was, is *crdt.Entry) { h.recorder.Add(slot, Change{was, is}) })
	h.start()
	return h
}

func (h *host) start() {
	h.waiting = nil
	h.archive = Open(h.disk.Mount(), h.capBytes, func() int64 { return h.now }, func(f func()) { h.waiting = append(h.waiting, f) })
	h.recorder = h.archive.Record(Map{Name: "bans", Store: h.store, StoreName: "bans 1", KeyBytes: 4, ValueBytes: 4, InTouchAt: h.now})
	h.recorder.Filled(h.now)
	h.pass(time.Second)
}

func (h *host) work() {
	for ; !h.isFrozen && len(h.waiting) > 0; h.waiting = h.waiting[1:] {
		h.waiting[0]()
	}
}

// pass lets time pass in which the member is in touch.
func (h *host) pass(d time.Duration) {
	h.recorder.Flush()
	h.now += int64(d)
	h.recorder.inTouchAt = h.now
	h.archive.Tidy(nil)
	h.work()
}

// write gives the keys a value, or deletes them if that is 0.
func (h *host) write(first, keys int, value uint32) {
	for key := first; key < first+keys; key++ {
		h.now++
		e := crdt.Entry{Key: binary.BigEndian.AppendUint32(nil, uint32(key)), Deleted: value == 0, Version: crdt.Version{Time: crdt.Timestamp{Wall: h.now}, Member: "a"}}
		if value != 0 {
			e.Value = binary.BigEndian.AppendUint32(nil, value)
		}
		if _, _, err := h.store.Merge(e); err != nil {
			h.t.Fatal(err)
		}
		h.work()
	}
}

// replaced counts the changes since then that have replaced this value.
func (h *host) replaced(since int64, value uint32) (count int, doubt string) {
	await := h.recorder.Snapshot()
	h.work()
	files, err := await(h.t.Context())
	if err == nil {
		doubt, err = files.Read(h.t.Context(), Selection{Since: since, Until: math.MaxInt64}, func(c Change, selected bool) {
			if selected && !c.Was.Deleted && binary.BigEndian.Uint32(c.Was.Value) == value {
				count++
			}
		})
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return count, doubt
}

func (h *host) want(since int64, value uint32, count int, doubt string) {
	h.t.Helper()
	gotCount, gotDoubt := h.replaced(since, value)
	if gotCount != count || !strings.Contains(gotDoubt, doubt) || (gotDoubt == "") != (doubt == "") {
		h.t.Errorf("%d changes with the doubt %q, want %d with %q", gotCount, gotDoubt, count, doubt)
	}
}

// wiped returns a host whose 100 entries of the value 1 were deleted after the time since.
func wiped(t testing.TB) (h *host, since int64) {
	h = newHost(t, Cap)
	h.write(0, 100, 1)
	h.pass(time.Second)
	since = h.now
	h.write(0, 100, 0)
	return h, since
}

func TestHistoryLastsADay(t *testing.T) {
	h, since := wiped(t)
	h.pass(24 * time.Hour)
	h.start()
	h.want(since, 1, 100, "")
	h.pass(2 * time.Hour)
	h.want(since, 1, 0, "begins only at")
	if used := h.disk.Used(); used > 0 {
		t.Errorf("%d bytes remain", used)
	}
}

func TestKillLeavesAGap(t *testing.T) {
	h, since := wiped(t)
	h.disk.Kill()
	h.start()
	h.want(since, 1, 0, "lacks some changes")
	h.start()
	h.want(since, 1, 0, "lacks some changes")
	h.want(h.now, 1, 0, "")
}

func TestDamageIsNoticed(t *testing.T) {
	for name, damage := range map[string]func(h *host, file string, content []byte){
		"cut":     func(h *host, file string, content []byte) { h.disk.Put(file, content[:len(content)-1]) },
		"emptied": func(h *host, file string, _ []byte) { h.disk.Put(file, nil) },
		"flipped": func(h *host, file string, content []byte) { h.disk.Flip(file, len(content)-1, 0) },
	} {
		h, since := wiped(t)
		h.pass(time.Second)
		for file, content := range h.disk.Files() {
			if len(content) > 0 {
				damage(h, file, content)
			}
		}
		h.start()
		if count, doubt := h.replaced(since, 1); count != 0 || doubt == "" {
			t.Errorf("%s: %d changes with the doubt %q", name, count, doubt)
		}
	}
}

func TestFloodCannotPushTheListOut(t *testing.T) {
	const capBytes = 4 << 20
	for _, newKeys := range []bool{false, true} {
		h := newHost(t, capBytes)
		h.write(0, 1000, 1)
		since := h.now + 1
		first := 1000
		flood := func() {
			for round := range uint32(30) {
				h.write(first, 10_000, 2+round)
				h.pass(time.Minute)
				if newKeys {
					first += 10_000
				}
			}
		}
		flood()
		h.write(0, 1000, 0)
		flood()
		h.want(since, 1, 1000, "lacks some changes")
		if used := h.disk.Used(); used > capBytes || !errors.Is(h.recorder.Trouble(), errFlood) {
			t.Errorf("new keys %t: %d bytes, trouble %v", newKeys, used, h.recorder.Trouble())
		}
	}
}

func TestFrozenDiskBoundsMemory(t *testing.T) {
	h, since := wiped(t)
	h.isFrozen = true
	for round := range uint32(150) {
		h.write(1000, 10_000, 2+round)
	}
	if queued := h.archive.queuedBytes; queued > queueBytes+2*blockBytes || !errors.Is(h.recorder.Trouble(), errStalled) {
		t.Errorf("%d bytes wait, trouble %v", queued, h.recorder.Trouble())
	}
	h.isFrozen = false
	h.pass(time.Second)
	h.want(since, 1, 100, "begins only at")
}

func FuzzFiles(f *testing.F) {
	h, _ := wiped(f)
	h.pass(time.Second)
	for _, content := range h.disk.Files() {
		for payload, rest, ok := frame.Cut(content); ok; payload, rest, ok = frame.Cut(rest) {
			f.Add(payload)
		}
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		sealed := append(make([]byte, frame.Head), payload...)
		frame.Seal(sealed)
		for _, content := range [][]byte{payload, sealed} {
			disk := fakefs.New()
			files := Files{fs: disk.Mount(), log: log{files: []file{{1, int64(len(content))}}}, keyBytes: 4, valueBytes: 4}
			disk.Put(files.log.nameOf(files.log.files[0]), content)
			_, err := files.Read(t.Context(), Selection{Until: math.MaxInt64}, func(c Change, _ bool) {
				for _, e := range []*crdt.Entry{c.Was, c.Is} {
					needsValue := !e.Deleted && (e == c.Was || e.Value != nil)
					if len(e.Key) != 4 || needsValue != (len(e.Value) == 4) {
						t.Errorf("an entry does not fit the map: %+v", e)
					}
				}
			})
			if err != nil {
				t.Error(err)
			}
		}
	})
}
