package node

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"
	"testing"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// programPorts is a list of free ports as a program uses it.
type programPorts interface {
	Pop() ([]byte, error)
	Push(port []byte) error
	Free() [][]byte // the next one first
}

// addPorts makes a list of a type, with the ports from 0 on.
func addPorts(t *testing.T, kernel *fake.Kernel, list string, portBytes, size, room int) (ports programPorts) {
	switch list {
	case mapwatch.TypeArray:
		return portFlags{kernel.AddMap(mapwatch.Shape{Target: portsPin, Type: list, KeyBytes: 4, ValueBytes: 1, MaxEntries: size}), size}
	case mapwatch.TypeHash:
		ports = portHash{kernel.AddMap(mapwatch.Shape{Target: portsPin, Type: list, KeyBytes: portBytes, ValueBytes: 1, MaxEntries: room})}
	default:
		ports = kernel.AddMap(mapwatch.Shape{Target: portsPin, Type: list, ValueBytes: portBytes, MaxEntries: room})
	}
	for port := range uint32(size) {
		if err := ports.Push(binary.LittleEndian.AppendUint32(nil, port)[:portBytes]); err != nil {
			t.Fatal(err)
		}
	}
	return ports
}

// portHash has an element for each free port.
type portHash struct{ m *fake.Map }

func (p portHash) Push(port []byte) error { return p.m.Write(port, []byte{7}, 0) }
func (p portHash) Pop() ([]byte, error) {
	return popFirst(p, func(port []byte) error { return p.m.Remove(port, 0) })
}

func (p portHash) Free() (free [][]byte) {
	for _, port := range slices.Sorted(maps.Keys(p.m.Content())) {
		free = append(free, []byte(port))
	}
	return free
}

// portFlags has a flag for each port, which the program sets in place.
type portFlags struct {
	m    *fake.Map
	size int
}

func (p portFlags) Push(port []byte) error { return p.m.Poke(port, []byte{0}) }
func (p portFlags) Pop() ([]byte, error) {
	return popFirst(p, func(port []byte) error { return p.m.Poke(port, []byte{1}) })
}

func (p portFlags) Free() (free [][]byte) {
	for i := range uint32(p.size) {
		port := binary.LittleEndian.AppendUint32(nil, i)
		if flag, _ := p.m.Get(port); !bytes.Equal(flag, []byte{1}) {
			free = append(free, port)
		}
	}
	return free
}

func popFirst(ports programPorts, take func(port []byte) error) ([]byte, error) {
	free := ports.Free()
	if len(free) == 0 {
		return nil, mapwatch.ErrNotFound
	}
	return free[0], take(free[0])
}
