package node

import (
	"bytes"
	"fmt"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

// partList is a queue or stack whose elements have more than the port, such as how often that was used. It shows only the
// ports. The rest goes back as it came out, or as zeros if a program took the port out.
type partList struct {
	mapwatch.FreeList
	from, to int               // bytes of the port
	out      map[string][]byte // elements that Pop took out, by port
}

// portsAt returns list with its ports at some bytes of the value. After an error, list is closed.
func portsAt(list mapwatch.FreeList, at string) (mapwatch.FreeList, error) {
	if r, err := schema.CompileReference(at, schema.Type{}, schema.Type{Bytes: list.Shape().ValueBytes}); err == nil {
		if from, size, is := r.InValue(); is {
			return &partList{list, from, from + size, make(map[string][]byte)}, nil
		}
	}
	list.Close()
	return nil, fmt.Errorf("%w: at %s: name the bytes of the port among the %d of an element there, such as value[0:2]", ErrConfig, at, list.Shape().ValueBytes)
}

func (l *partList) Shape() mapwatch.Shape {
	shape := l.FreeList.Shape()
	shape.ValueBytes = l.to - l.from
	return shape
}

func (l *partList) Next() ([]byte, error) {
	element, err := l.FreeList.Next()
	if err != nil {
		return nil, err
	}
	return element[l.from:l.to], nil
}

func (l *partList) Pop() ([]byte, error) {
	element, err := l.FreeList.Pop()
	if err != nil {
		return nil, err
	}
	port := element[l.from:l.to]
	l.out[string(port)] = bytes.Clone(element)
	return port, nil
}

func (l *partList) Push(port []byte) error {
	element := l.out[string(port)]
	if delete(l.out, string(port)); element == nil {
		element = make([]byte, l.FreeList.Shape().ValueBytes)
		copy(element[l.from:], port)
	}
	return l.FreeList.Push(element)
}
