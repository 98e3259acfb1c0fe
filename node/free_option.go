package node

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

// freeParts are those of one line of MapOptions.Free:
//
//	QUEUE=PORT [at BYTES] [when CONDITIONS]
//	MAP=PORT from LOWEST [to HIGHEST] [at NUMBER] [of KEY] [when CONDITIONS]
//
// The second form is for a number that says which port is next.
type freeParts struct {
	target   string // of the queue, or of the map with the number
	port     string // what of an element is its port
	from, to string // ports that the program gives out. Without to, it never begins again
	at       string // where in its element the number is, or in those of a queue the port; "": it is all of the value
	of       string // what of an element is the key of the one with the number; "": an array has it at index 0
	when     string // which elements have such a port; "": all
}

// freeParts returns the parts of each line of Free.
func (o MapOptions) freeParts() (all []freeParts, err error) {
	known := make(map[[3]string]bool) // queues and numbers
	for line := range strings.SplitSeq(o.Free, "\n") {
		p, err := parseFree(line)
		if err != nil {
			return nil, fmt.Errorf("free %s: %w", line, err)
		}
		is := [3]string{p.target, p.at, p.of}
		if known[is] {
			return nil, fmt.Errorf("free %s: this queue or number is there twice: name it once, with what all of its elements have in common, such as when key.l4proto!=1", line)
		}
		known[is] = true
		all = append(all, p)
	}
	return all, nil
}

func parseFree(line string) (p freeParts, err error) {
	line, when, limited := strings.Cut(line, " when ")
	at := strings.LastIndex(line, "=")
	if at < 0 {
		return p, errors.New("want the queue of free ports, and what of an element is its port, such as /sys/fs/bpf/nat/free_ports=value.port")
	}
	if p.when = strings.TrimSpace(when); limited {
		if err := schema.CheckWhen(p.when); err != nil {
			return p, err
		}
	}
	p.target = strings.TrimSpace(line[:at])
	words := map[string]*string{"from": &p.from, "to": &p.to, "at": &p.at, "of": &p.of}
	to := &p.port
	for word := range strings.FieldsSeq(line[at+1:]) {
		if next := words[word]; next != nil {
			to = next
			if *to != "" {
				return p, fmt.Errorf("%s is there twice", word)
			}
			continue
		}
		*to += word
	}
	if p.from == "" && p.to+p.of != "" {
		return p, errors.New("say which ports your program gives out, such as from 1024 to 65535")
	}
	return p, nil
}

// isNumber reports whether the program counts up, and has no queue.
func (p freeParts) isNumber() bool { return p.from != "" }

// checkFree returns what is wrong with Free beside other options.
func (m MapConfig) checkFree() error {
	all, err := m.freeParts()
	for _, p := range all {
		err = cmp.Or(err, m.checkFreeParts(p))
	}
	return err
}

func (m MapConfig) checkFreeParts(p freeParts) error {
	target, err := mapwatch.ParseTarget(p.target)
	switch {
	case err != nil:
		return fmt.Errorf("free: %w", err)
	case target.IsPattern():
		return fmt.Errorf("free %s: want one queue, or one map", p.target)
	case m.isPattern():
		return errors.New("free is for one map, and the target is a pattern: write an item for the map whose elements have the ports")
	case m.Direction == DirectionSend:
		return errors.New("free is for elements that the agent writes, and with direction=send it never writes to this host's map: leave one out")
	}
	if err := schema.CheckReference(p.port); err != nil {
		return fmt.Errorf("free %s: %w", p.target, err)
	}
	for _, reference := range []string{p.of, p.at} {
		if err := schema.CheckReference(reference); reference != "" && err != nil {
			return fmt.Errorf("free %s: %w", p.target, err)
		}
	}
	for _, bound := range []string{p.from, p.to} {
		if _, err := strconv.ParseUint(bound, 10, 64); bound != "" && err != nil && !strings.HasPrefix(bound, "value") {
			return fmt.Errorf("free %s: %s: want a port, or the member that has it beside the number, such as value.first_port", p.target, bound)
		}
	}
	if low, err := strconv.ParseUint(p.from, 10, 64); err == nil {
		if high, err := strconv.ParseUint(p.to, 10, 64); err == nil && high < low {
			return fmt.Errorf("free %s: %d is higher than %d: write the lowest port first", p.target, low, high)
		}
	}
	return nil
}

// portOf says which elements of a map have a port, and which one.
type portOf struct {
	*schema.Reference
	text string
	when schema.When
}

// compilePort finds the port of p in the types of a map.
func (m MapConfig) compilePort(p freeParts, of mapwatch.Map) (port portOf, err error) {
	key, value, err := m.types(of)
	if port.text = p.port; err == nil {
		port.Reference, err = schema.CompileReference(p.port, key, value)
	}
	if err == nil && p.when != "" {
		port.when, err = schema.CompileWhen(p.when, key, value)
	}
	return port, err
}

// otherOrder returns what makes up a port in the other byte order.
func (m MapConfig) otherOrder(port string, of mapwatch.Map) string {
	parts := strings.Split(port, "+")
	for i, part := range parts {
		if name, is := strings.CutPrefix(part, "ntohs("); is {
			parts[i] = strings.TrimSuffix(name, ")")
		} else if p, err := m.compilePort(freeParts{port: part}, of); err == nil && p.Bytes() == 2 && !strings.HasPrefix(part, "0x") {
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

// types returns those of a map, in host form.
func (m MapConfig) types(of mapwatch.Map) (key, value schema.Type, err error) {
	shape := of.Shape()
	key.Bytes, value.Bytes = shape.KeyBytes, shape.ValueBytes
	if m.Types != "" {
		key.Layout, value.Layout, err = fileTypes(m.Types, shape)
	} else {
		key.Layout, value.Layout = of.Layouts()
	}
	return key, value, err
}

// withFree returns of with the queues and numbers of m, each around the one before. After an error, the caller
// closes what it returns.
func (n *inventory) withFree(m MapConfig, of mapwatch.Map) (mapwatch.Map, error) {
	if shape := of.Shape(); shape.IsArray() || shape.CPUs > 0 {
		return of, fmt.Errorf("%w: free is for hash maps, whose elements come and go; this one is of type %s", ErrConfig, shape.Type)
	}
	all, err := m.freeParts()
	if err != nil {
		return of, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	for _, p := range all {
		port, err := m.compilePort(p, of)
		if err != nil {
			return of, fmt.Errorf("%w: free %s: %w", ErrConfig, p.target, err)
		}
		with := n.withQueue
		if p.isNumber() {
			with = n.withNumber
		}
		around, err := with(m, of, p, port)
		if err != nil {
			return of, fmt.Errorf("free %s: %w", p.target, err)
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
