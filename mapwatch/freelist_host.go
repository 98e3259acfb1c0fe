//go:build linux

package mapwatch

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// hostFreeList is a FreeList of a Host. No hook watches such maps, so any thread may write them.
type hostFreeList struct{ m *hostMap }

// FreeList implements Kernel.
func (h *Host) FreeList(text string) (FreeList, error) {
	target, err := ParseTarget(text)
	if err != nil {
		return nil, fmt.Errorf("open free list: %w", err)
	}
	l, err := h.openFreeList(target, text)
	if err != nil {
		return nil, fmt.Errorf("open free list %s: %w", text, err)
	}
	return l, nil
}

func (h *Host) openFreeList(target Target, text string) (*hostFreeList, error) {
	f, err := target.openHandle()
	if err != nil {
		return nil, err
	}
	mapType, _ := describeType(f.info.mapType)
	if !IsFreeList(mapType) {
		unix.Close(f.fd)
		return nil, fmt.Errorf("%w: want a queue or a stack, and its type is %s", ErrType, mapType)
	}
	m, err := ebpf.NewMapFromFD(f.fd)
	if err != nil {
		return nil, err
	}
	return &hostFreeList{&hostMap{host: h, target: target, readOnly: f.readOnly, m: m, shape: f.info.shape(text, mapType)}}, nil
}

// Shape implements FreeList.
func (l *hostFreeList) Shape() Shape { return l.m.shape }

// Current implements FreeList.
func (l *hostFreeList) Current() error { return l.m.Current() }

// Close implements FreeList.
func (l *hostFreeList) Close() error { return l.m.Close() }

// Next implements FreeList.
func (l *hostFreeList) Next() ([]byte, error) { return l.take("read", unix.BPF_MAP_LOOKUP_ELEM) }

// Pop implements FreeList.
func (l *hostFreeList) Pop() ([]byte, error) {
	return l.take("take from", unix.BPF_MAP_LOOKUP_AND_DELETE_ELEM)
}

func (l *hostFreeList) take(verb string, command uintptr) ([]byte, error) {
	value := make([]byte, l.m.shape.ValueBytes)
	err := l.call(verb, command, value)
	if errors.Is(err, unix.ENOENT) {
		return nil, fmt.Errorf("%s map %s: %w: it is empty", verb, l.m.shape.Target, ErrNotFound)
	}
	return value, err
}

// Push implements FreeList.
func (l *hostFreeList) Push(value []byte) error {
	if s := l.m.shape; len(value) != s.ValueBytes {
		return fmt.Errorf("add to map %s: value has %d bytes, values of this map have %d", s.Target, len(value), s.ValueBytes)
	}
	return l.call("add to", unix.BPF_MAP_UPDATE_ELEM, value)
}

func (l *hostFreeList) call(verb string, command uintptr, value []byte) error {
	l.m.mu.RLock()
	defer l.m.mu.RUnlock()
	if l.m.closed {
		return errClosed(verb, l.m.shape)
	}
	var err error
	for tries := range busyTries + 1 {
		err = sys.Element(command, l.m.m.FD(), nil, value, 0)
		if !transient(err) {
			break
		}
		pauseBusy(tries)
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return l.m.explain(verb, err)
	}
	return err
}
