package node

import (
	"errors"
	"fmt"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

// portOf says which elements of a map have a port, and which one.
type portOf struct {
	*schema.Reference
	text string
	when schema.When
}

// compilePort finds the port of p in the types of a map.
func compilePort(m MapConfig, p option.Allocator, of mapwatch.Map) (port portOf, err error) {
	key, value, err := option.HostTypes(m, of)
	if port.text = p.Port; err == nil {
		port.Reference, err = schema.CompileReference(p.Port, key, value)
	}
	if err == nil && p.When != "" {
		port.when, err = schema.CompileWhen(p.When, key, value)
	}
	return port, err
}

// otherOrder returns what makes up a port in the other byte order.
func otherOrder(m MapConfig, port string, of mapwatch.Map) string {
	parts := strings.Split(port, "+")
	for i, part := range parts {
		if name, is := strings.CutPrefix(part, "ntohs("); is {
			parts[i] = strings.TrimSuffix(name, ")")
		} else if p, err := compilePort(m, option.Allocator{Port: part}, of); err == nil && p.Bytes() == 2 && !strings.HasPrefix(part, "0x") {
			parts[i] = "ntohs(" + part + ")"
		}
	}
	return strings.Join(parts, "+")
}

// in returns the port of an element; "": it has none.
func (p portOf) in(key, value []byte) string {
	if !p.when.Holds(key, value) {
		return ""
	}
	return string(p.Append(nil, key, value))
}

// withFree returns of with the queues and numbers of m, each around the one before. After an error, the caller
// closes what it returns.
func (n *inventory) withFree(m MapConfig, of mapwatch.Map) (mapwatch.Map, error) {
	if shape := of.Shape(); shape.IsArray() || shape.CPUs > 0 {
		return of, fmt.Errorf("%w: free is for hash maps, whose elements come and go; this one is of type %s", ErrConfig, shape.Type)
	}
	all, err := option.ParseFree(m.Free)
	if err != nil {
		return of, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	for _, p := range all {
		port, err := compilePort(m, p, of)
		if err != nil {
			return of, fmt.Errorf("%w: free %s: %w", ErrConfig, p.Target, err)
		}
		with := n.withQueue
		if p.IsCounter() {
			with = n.withNumber
		}
		around, err := with(m, of, p, port)
		if err != nil {
			return of, fmt.Errorf("free %s: %w", p.Target, err)
		}
		of = around
	}
	return of, nil
}

// withoutFree returns m as the kernel opened it.
func withoutFree(m mapwatch.Map) mapwatch.Map {
	for {
		switch f := m.(type) {
		case *freePorts:
			m = f.Map
		case *numberPorts:
			m = f.Map
		default:
			return m
		}
	}
}

// around returns the map with all queues and numbers of b; nil: there are none, or it has copies.
func (b *binding) around() mapwatch.Map {
	switch kernel := b.kernel.(type) {
	case plain:
		return kernel.Map
	case *translated:
		return kernel.Map
	}
	return nil
}

// freePorts returns the queues of b.
func (b *binding) freePorts() (all freeQueues) {
	for m := b.around(); ; {
		switch f := m.(type) {
		case *freePorts:
			all, m = append(all, f), f.Map
		case *numberPorts:
			m = f.Map
		default:
			return all
		}
	}
}

// numberPorts returns the numbers of b.
func (b *binding) numberPorts() (all []*numberPorts) {
	for m := b.around(); ; {
		switch f := m.(type) {
		case *freePorts:
			m = f.Map
		case *numberPorts:
			all, m = append(all, f), f.Map
		default:
			return all
		}
	}
}

// freeError says why programs may give out ports in use; nil: they do not.
func (b *binding) freeError() error {
	var all []error
	for _, f := range b.freePorts() {
		all = append(all, f.problem())
	}
	for _, f := range b.numberPorts() {
		if f.err != nil {
			all = append(all, fmt.Errorf("free: %w", f.err))
		}
	}
	return errors.Join(all...)
}
