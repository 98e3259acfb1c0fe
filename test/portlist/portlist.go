// Package portlist has lists of free ports in a fake kernel, as a program uses them.
package portlist

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// Pin is where Add pins a list.
const Pin = "/sys/fs/bpf/ports"

// Types returns the map types that a list can have.
func Types() []string {
	return []string{mapwatch.TypeQueue, mapwatch.TypeStack, mapwatch.TypeHash, mapwatch.TypeArray}
}

// List is a list of free ports.
type List interface {
	Pop() ([]byte, error)
	Push(port []byte) error
	Free() [][]byte // the next one first
}

// Add makes a list of a type, with the ports from 0 on.
func Add(t testing.TB, kernel *fake.Kernel, list string, portBytes, size, capacity int) (ports List) {
	switch list {
	case mapwatch.TypeArray:
		return flags{kernel.AddMap(mapwatch.Shape{Target: Pin, Type: list, KeyBytes: 4, ValueBytes: 1, MaxEntries: size}), size}
	case mapwatch.TypeHash:
		ports = Hash{kernel.AddMap(mapwatch.Shape{Target: Pin, Type: list, KeyBytes: portBytes, ValueBytes: 1, MaxEntries: capacity})}
	default:
		ports = kernel.AddMap(mapwatch.Shape{Target: Pin, Type: list, ValueBytes: portBytes, MaxEntries: capacity})
	}
	for port := range uint32(size) {
		if err := ports.Push(binary.LittleEndian.AppendUint32(nil, port)[:portBytes]); err != nil {
			t.Fatal(err)
		}
	}
	return ports
}

// Hash has an element for each free port.
type Hash struct{ Map *fake.Map }

func (p Hash) Push(port []byte) error { return p.Map.Write(port, []byte{7}, 0) }
func (p Hash) Pop() ([]byte, error) {
	return popFirst(p, func(port []byte) error { return p.Map.Remove(port, 0) })
}

func (p Hash) Free() (free [][]byte) {
	for _, port := range slices.Sorted(maps.Keys(p.Map.Content())) {
		free = append(free, []byte(port))
	}
	return free
}

// flags has a flag for each port, which the program sets in place.
type flags struct {
	m    *fake.Map
	size int
}

func (p flags) Push(port []byte) error { return p.m.Poke(port, []byte{0}) }
func (p flags) Pop() ([]byte, error) {
	return popFirst(p, func(port []byte) error { return p.m.Poke(port, []byte{1}) })
}

func (p flags) Free() (free [][]byte) {
	for i := range uint32(p.size) {
		port := binary.LittleEndian.AppendUint32(nil, i)
		if flag, _ := p.m.Get(port); !bytes.Equal(flag, []byte{1}) {
			free = append(free, port)
		}
	}
	return free
}

func popFirst(ports List, take func(port []byte) error) ([]byte, error) {
	free := ports.Free()
	if len(free) == 0 {
		return nil, mapwatch.ErrNotFound
	}
	return free[0], take(free[0])
}
