//go:build linux

package mapwatch

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// hostTimers runs the program of bpf/timers.bpf.c.
type hostTimers struct {
	*operations
	armed *armedList // see Armed; nil: there is none
}

// Timers implements Map.
func (m *hostMap) Timers(idle time.Duration, value layout.Layout) (Timers, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return nil, errClosed("start timers in", m.shape)
	}
	t, err := openTimers(m, idle, value)
	if err != nil {
		return nil, fmt.Errorf("start timers in map %s: %w", m.shape.Target, err)
	}
	return t, nil
}

func openTimers(m *hostMap, idle time.Duration, value layout.Layout) (*hostTimers, error) {
	s := m.shape
	timerAt := -1
	var sealed [operationValueBytes / 4]byte
	switch {
	case s.IsArray():
		return nil, unsuitedMap("an array keeps its elements, so no timer can delete them")
	case s.ValueBytes > operationValueBytes:
		return nil, unsuitedMap(fmt.Sprintf("its values have %d bytes, and more than %d are too many", s.ValueBytes, operationValueBytes))
	}
	eachKernelField(&value, 0, func(at int, l *layout.Layout) {
		if l.Type == "struct bpf_timer" {
			timerAt = at
		}
		for i := at / 4; i < (at+l.Bytes+3)/4; i++ {
			sealed[i] = 1
		}
	})
	missing, _ := sys.MissingCapabilities()
	switch {
	case timerAt < 0 && !value.Known() && len(missing) > 0:
		return nil, fmt.Errorf("%w to read the types of its values: run with %s, or name the object file that the map was loaded from (types)", ErrPermission, strings.Join(missing, " and "))
	case timerAt < 0:
		return nil, unsuitedMap("its values have no struct bpf_timer: leave timer out")
	}
	if err := sys.PrepareLoad(); err != nil {
		return nil, err
	}
	spec, err := sys.ReadObject(_TimersBytes)
	if err != nil {
		return nil, fmt.Errorf("read the program: %w", err)
	}
	err = errors.Join(
		sys.SetVariable(spec, timersVarValueBytes, uint32(s.ValueBytes)),
		sys.SetVariable(spec, timersVarTimerAt, uint32(timerAt)),
		sys.SetVariable(spec, timersVarIdleNs, uint64(idle)),
		spec.Variables[timersVarSealed].Set(sealed),
	)
	if err != nil {
		return nil, err
	}
	spec.Maps[timersMapNotes].KeySize = uint32(s.KeyBytes)
	spec.Maps[timersMapNotes].MaxEntries = uint32(s.MaxEntries)
	ops, err := openOperations(m, spec, timersProgSetTimer, 8+roundUp(s.KeyBytes), nil)
	if err != nil {
		return nil, explainNoInPlace(s, value, err)
	}
	t := &hostTimers{operations: ops}
	t.armed, err = openArmed(m, timerAt)
	if err != nil && s.Evicts() {
		m.host.warn("cannot read timers without marking their elements as used, so a full LRU map evicts live connections before the idle entries of other hosts; "+
			"use a kernel with BTF and no lockdown, or a map that never fills", "map", s.Target, "error", err)
	}
	return t, nil
}

// timerCommand is enum command of bpf/timers.bpf.c.
type timerCommand byte

const (
	timerStart timerCommand = iota
	timerRestart
	timerStop
	timerAsk
)

// Start implements Timers.
func (t *hostTimers) Start(keys [][]byte) error { return t.command(timerStart, keys, nil) }

// Restart implements Timers.
func (t *hostTimers) Restart(keys [][]byte) error { return t.command(timerRestart, keys, nil) }

// Stop implements Timers.
func (t *hostTimers) Stop(keys [][]byte) error { return t.command(timerStop, keys, nil) }

// Running implements Timers.
func (t *hostTimers) Running(keys [][]byte) (running []int, err error) {
	err = t.command(timerAsk, keys, func(i int) { running = append(running, i) })
	return running, err
}

// command gives it to the timer of each key, and returns the last error. ran may be nil; it gets
// the index of each key whose timer was running.
func (t *hostTimers) command(c timerCommand, keys [][]byte, ran func(i int)) error {
	t.m.mu.RLock()
	defer t.m.mu.RUnlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.m.closed {
		return errClosed("start timers in", t.m.shape)
	}
	var refused error
	for from := 0; from < len(keys); from += operationsAtOnce {
		some := keys[from:min(len(keys), from+operationsAtOnce)]
		if err := t.send(c, some); err != nil {
			refused = err
			continue
		}
		for i := range some {
			running, err := t.result(i)
			if err == unix.ENOMEM && t.armed != nil {
				t.armed.refused.Store(true)
			}
			refused = cmp.Or(err, refused)
			if running && ran != nil {
				ran(from + i)
			}
		}
	}
	if refused != nil {
		return t.m.explain("start timers in", refused)
	}
	return nil
}

// send runs the program for at most operationsAtOnce keys.
func (t *hostTimers) send(c timerCommand, keys [][]byte) error {
	for i, key := range keys {
		clear(t.op)
		t.op[1] = byte(c)
		copy(t.op[8:], key)
		if err := t.put(i); err != nil {
			return err
		}
	}
	return t.run(len(keys))
}

// result returns what came of an operation.
func (t *hostTimers) result(index int) (ran bool, err error) {
	if err := t.get(index, t.op[:8]); err != nil {
		return false, err
	}
	done := t.op[0] != 0
	ran = t.op[2] != 0
	switch err := unix.Errno(-int32(binary.NativeEndian.Uint32(t.op[4:]))); {
	case !done:
		return false, unix.EINTR
	case err == 0, err == unix.EBUSY: // it has a timer
	case err == unix.ENOENT, err == unix.EINVAL: // it is gone, or went at that moment
	default:
		return ran, err
	}
	return ran, nil
}

// Forget implements Timers.
func (t *hostTimers) Forget(key []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.closed {
		_ = t.collection.Maps[timersMapNotes].Delete(key)
	}
}
