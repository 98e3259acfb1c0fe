//go:build linux

package mapwatch_test

import (
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// insertTimed inserts an element as the agent does. It has no timer.
func insertTimed(t *testing.T, m mapwatch.Map, key []byte) {
	t.Helper()
	ops := []mapwatch.Op{{Key: key, Value: make([]byte, 24)}}
	m.Apply(ops)
	if ops[0].Err != nil {
		t.Fatal(ops[0].Err)
	}
}

func has(t *testing.T, m mapwatch.Map, key []byte) bool {
	t.Helper()
	_, err := m.Lookup(key)
	if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
		t.Fatal(err)
	}
	return err == nil
}

// packets returns a function that does what a program does with element 0 for each packet: it
// changes it, or starts its timer anew. The function reports whether the element was there.
func packets(t *testing.T, m mapwatch.Map, use string) func() bool {
	t.Helper()
	raw, err := ebpf.LoadPinnedMap(m.Shape().Target, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	instructions := asm.Instructions{
		asm.StoreImm(asm.RFP, -4, 0, asm.Word),
		asm.LoadMapPtr(asm.R1, raw.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, -4),
		asm.FnMapLookupElem.Call(),
		asm.JEq.Imm(asm.R0, 0, "absent"),
	}
	switch use {
	case "changes":
		instructions = append(instructions,
			asm.Mov.Reg(asm.R6, asm.R0),
			asm.FnKtimeGetNs.Call(),
			asm.StoreMem(asm.R6, 20, asm.R0, asm.Word))
	case "restarts":
		instructions = append(instructions,
			asm.Mov.Reg(asm.R1, asm.R0),
			asm.Mov.Imm(asm.R2, int32(timersIdle)),
			asm.Mov.Imm(asm.R3, 0),
			asm.FnTimerStart.Call())
	}
	prog, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, License: "GPL", Instructions: append(instructions,
		asm.Mov.Imm(asm.R0, 1),
		asm.Return(),
		asm.Mov.Imm(asm.R0, 0).WithSymbol("absent"),
		asm.Return(),
	)})
	if err != nil {
		t.Fatalf("load a program that uses an element: %+v", err)
	}
	t.Cleanup(func() { prog.Close() })
	return func() bool {
		there, err := prog.Run(&ebpf.RunOptions{Data: make([]byte, 64)})
		if err != nil {
			t.Fatal(err)
		}
		return there == 1
	}
}

const timersIdle = 20 * time.Millisecond

// TestTimers: an element that the agent has written goes once it is idle, and not before, whether
// packets change it or start its timer anew. What started the timer may be gone by then.
func TestTimers(t *testing.T) {
	if !need.HaveTimers(t) {
		return
	}
	for _, mapType := range []ebpf.MapType{ebpf.Hash, ebpf.LRUHash} {
		for _, use := range []string{"none", "changes", "restarts"} {
			t.Run(mapType.String()+"/"+use, func(t *testing.T) {
				m, _ := newTimerMap(t, mapType)
				packet := packets(t, m, use)
				timers, err := m.Timers(timersIdle, valueLayout(m))
				if err != nil {
					t.Fatal(err)
				}
				key, absent := make([]byte, 4), []byte{1, 0, 0, 0}
				insertTimed(t, m, key)
				last := time.Now()
				if err := errors.Join(timers.Start([][]byte{absent, key}), timers.Start([][]byte{key}), timers.Close()); err != nil {
					t.Fatal(err)
				}
				for range 100 {
					at := time.Now()
					// On a slow machine, it can be idle for too long between two packets. The late
					// packet can still find it, while the callback is about to delete it on another
					// CPU.
					if use == "none" || !packet() || time.Since(last) >= timersIdle {
						break
					}
					last = at
					time.Sleep(time.Millisecond)
				}
				for deadline := time.Now().Add(time.Minute); has(t, m, key); time.Sleep(time.Millisecond) {
					if time.Now().After(deadline) {
						t.Fatal("an idle element stays")
					}
				}
				if after := time.Since(last); after < timersIdle {
					t.Errorf("the element went %s after it was last used, want at least %s", after, timersIdle)
				}
			})
		}
	}
}

// TestStoppedTimers: a stopped timer ends nothing, and shows whether a program has started it.
// Then, or after Restart, the element goes.
func TestStoppedTimers(t *testing.T) {
	if !need.HaveTimers(t) {
		return
	}
	for _, by := range []string{"a packet", "Restart"} {
		t.Run(by, func(t *testing.T) {
			m, _ := newTimerMap(t, ebpf.Hash)
			packet := packets(t, m, "restarts")
			open := func(idle time.Duration) mapwatch.Timers {
				timers, err := m.Timers(idle, valueLayout(m))
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { timers.Close() })
				return timers
			}
			quick, slow := open(timersIdle), open(time.Hour)
			keys := [][]byte{{1, 0, 0, 0}, make([]byte, 4)}
			want := func(timers mapwatch.Timers, running ...int) {
				t.Helper()
				if got, err := timers.Running(keys); err != nil || !slices.Equal(got, running) {
					t.Fatalf("timers %v run, want %v: %v", got, running, err)
				}
			}
			insertTimed(t, m, keys[1])
			if err := errors.Join(slow.Start(keys), quick.Stop(keys), quick.Start(keys)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * timersIdle)
			if want(quick); !has(t, m, keys[1]) {
				t.Fatal("a stopped timer has ended the element")
			}
			if by == "a packet" {
				want(slow) // its callback keeps the element, however slow this test is
				packet()
				want(slow, 1)
				want(quick, 1)
			} else if err := quick.Restart(keys); err != nil {
				t.Fatal(err)
			}
			for deadline := time.Now().Add(time.Minute); has(t, m, keys[1]); time.Sleep(time.Millisecond) {
				if time.Now().After(deadline) {
					t.Fatal("an idle element stays")
				}
			}
		})
	}
}

// TestTimersOfPrograms: an element whose program has started a timer keeps it.
func TestTimersOfPrograms(t *testing.T) {
	if !need.HaveTimers(t) {
		return
	}
	m, start := newTimerMap(t, ebpf.Hash)
	timers, err := m.Timers(time.Nanosecond, valueLayout(m))
	if err != nil {
		t.Fatal(err)
	}
	defer timers.Close()
	key := make([]byte, 4)
	insertTimed(t, m, key)
	start()
	if err := timers.Start([][]byte{key}); err != nil {
		t.Fatal(err)
	}
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		value, err := m.Lookup(key)
		if err != nil || time.Now().After(deadline) {
			t.Fatalf("the program's timer did not fire: %v", err)
		}
		if value[16] != 0 {
			return
		}
	}
}

// TestTimersOfNoUse: the error says why a map has no timers.
func TestTimersOfNoUse(t *testing.T) {
	if !need.HaveTimers(t) {
		return
	}
	h := openHost(t)
	m, err := h.Open(pinMap(t, filepath.Join(need.BPFFS(t), "plain"), &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 1}))
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	array, _ := newTimerMap(t, ebpf.Array)
	if _, err := array.Timers(time.Minute, valueLayout(array)); !errors.Is(err, mapwatch.ErrUnsupported) {
		t.Errorf("an array: %v", err)
	}
	for _, value := range []layout.Layout{{}, {Kind: layout.Int, Bytes: 8}} {
		if _, err := m.Timers(time.Minute, value); !errors.Is(err, mapwatch.ErrUnsupported) || !strings.Contains(err.Error(), "struct bpf_timer") {
			t.Error(err)
		}
	}
}
