//go:build linux

package ways

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

const (
	// Each cell has a block of keys. The first baseKeys are in the map before
	// the members start, and attempt i changes key i. The others are for
	// inserts.
	baseKeys  = 4
	blockKeys = 2 * baseKeys
)

// trial is a cell that is being measured.
type trial struct {
	Type
	Way
	pair   *pair
	name   string // of the map
	pin    string
	m      *ebpf.Map
	theirs *fake.Map // the other member's
	block  int       // first key
	owner  *trial    // the cell that owns the map: cells whose ways do not disturb others share one

	attempt int
	all     map[string]string // all elements that were ever in m, if Way.keeps
	had     map[string]string // content of m before the way
	want    map[string]string // expected content of theirs after the way
	lost    int               // elements that m has evicted, if Way.keeps

	before  uint64    // scans of m when the way began
	control uint64    // scans of pair.control at that time
	inPlace uint64    // changes without a record by then
	began   time.Time // when the way ended
	arrived time.Time // when the other member had the change
	tainted bool      // the change may have arrived by chance
	done    bool      // got is the outcome
	got     Cell
}

func (c *trial) index() int       { return c.block + c.attempt } // key to change
func (c *trial) key() []byte      { return c.Type.key(c.index()) }
func (c *trial) freshKey() []byte { return c.Type.key(c.index() + baseKeys) }
func (c *trial) number() int      { return 2000 + c.attempt }
func (c *trial) value() []byte    { return value(c.m, c.number()) }

// again prepares the cell for its next attempt.
func (c *trial) again() {
	c.attempt, c.want, c.arrived, c.tainted, c.done = (c.attempt+1)%attempts, nil, time.Time{}, false, false
}

// finish sets the outcome. Later calls do nothing.
func (c *trial) finish(outcome Outcome, reason string) {
	if c.done {
		return
	}
	c.done = true
	c.got = Cell{Type: c.Type.Name, Way: c.Way.Name, Outcome: outcome, Reason: reason}
	if !c.arrived.IsZero() {
		c.got.TookMS = c.arrived.Sub(c.began).Milliseconds()
	}
}

func (c *trial) unknown(format string, args ...any) { c.finish(Unknown, fmt.Sprintf(format, args...)) }

// ours returns the cell's elements in the map of this kernel.
func (c *trial) ours() (map[string]string, error) {
	if c.Way.alone {
		return c.Type.read(c.m)
	}
	var faults error
	content := c.part(func(key []byte) (string, bool) {
		element := c.Type.room()
		err := c.m.Lookup(key, element)
		if err != nil {
			if !errors.Is(err, ebpf.ErrKeyNotExist) {
				faults = errors.Join(faults, err)
			}
			return "", false
		}
		v := c.Type.newest(element)
		return string(v), c.Type.holds(v)
	})
	return content, faults
}

// others returns the cell's elements in the other member's map.
func (c *trial) others() map[string]string {
	shape := c.theirs.Shape()
	// In a per-CPU map, a change has arrived when all CPUs have it.
	one := func(element string) string {
		first := element[:shape.ValueBytes]
		for cpu := range shape.CPUs {
			if v := string(shape.Slot([]byte(element), cpu)); v != first {
				return "CPUs differ"
			}
		}
		return first
	}
	if c.Way.alone {
		content := c.theirs.Content()
		for key, element := range content {
			content[key] = one(element)
		}
		return content
	}
	return c.part(func(key []byte) (string, bool) {
		element, there := c.theirs.Get(key)
		if !there {
			return "", false
		}
		return one(string(element)), true
	})
}

// put writes an element by a system call.
func (c *trial) put(key, value []byte) error { return c.m.Put(key, c.Type.element(value)) }

// part returns the elements in the cell's block of keys.
func (c *trial) part(get func(key []byte) (string, bool)) map[string]string {
	content := make(map[string]string)
	for i := range blockKeys {
		key := c.Type.key(c.block + i)
		if v, there := get(key); there {
			content[string(key)] = v
		}
	}
	return content
}

// close closes the map.
func (c *trial) close() error {
	err := os.Remove(c.pin)
	if errors.Is(err, os.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, c.m.Close())
}

// own creates a map for the cell.
func (c *trial) own(name string) (err error) {
	c.owner, c.name, c.pin = c, name, filepath.Join(c.pair.folder, name)
	if c.m, err = c.Type.create(name); err != nil {
		return err
	}
	if err := c.m.Pin(c.pin); err != nil {
		return errors.Join(err, c.m.Close())
	}
	c.theirs = c.pair.memory.AddMap(c.Type.shape(c.m, c.pin))
	return nil
}

// fill writes the first elements to m again.
func (c *trial) fill() error {
	c.all = make(map[string]string)
	for i := range baseKeys {
		key, v := c.Type.key(c.block+i), value(c.m, 1000+i)
		if err := c.put(key, v); err != nil {
			return fmt.Errorf("fill the map: %w", err)
		}
		c.all[string(key)] = string(v)
	}
	return nil
}

// isFilled reports whether the other member has the elements of fill.
func (c *trial) isFilled() bool { return maps.Equal(c.others(), c.all) }

// hasArrived reports whether theirs has the expected content.
func (c *trial) hasArrived() bool {
	if !maps.Equal(c.others(), c.want) {
		return false
	}
	if !c.Way.keeps {
		return true
	}
	s, err := c.pair.state(c)
	return err == nil && s.Evicted == c.lost
}
