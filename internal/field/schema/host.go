package schema

import (
	"maps"
	"math"
	"math/bits"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/text/private"
)

// Host holds the facts about a host that translation needs. It must not be modified once it is in use.
type Host struct {
	// Booted is the wall time (ns since 1970) at which the monotonic clock was 0.
	Booted int64
	// Hz is the number of jiffies in a second (CONFIG_HZ), and Jiffies what the counter was
	// when the monotonic clock was 0. Hz is 0 if unknown.
	Hz      int
	Jiffies uint64
	// Interfaces holds the host's network interfaces.
	Interfaces Interfaces
	// HardwareAddresses maps the 6 bytes of each Ethernet address to the name of its interface.
	HardwareAddresses map[string]string

	tables []Table // the lookup tables of one schema, in the order of its Sources
}

// Interfaces is a one-to-one mapping between the names and indexes of a host's network interfaces, plus their alternative
// ("second") names. It remembers the last index of removed interfaces and names, because map elements may still contain it. The
// zero value is empty. An Interfaces is immutable.
type Interfaces struct {
	names   map[uint64]interfaceName
	indexes map[interfaceName]uint64
	second  map[interfaceName]uint64
}

// interfaceName is a name of up to 15 bytes (IFNAMSIZ), followed by zeros.
type interfaceName [15]byte

func (n interfaceName) String() string {
	for i, c := range n {
		if c == 0 {
			return string(n[:i])
		}
	}
	return string(n[:])
}

// Update returns i merged with the existing interfaces and their alternative names, both given as indexes by name. moved reports
// that a known name has a new index, or a known index a new name, so that map elements with that index are outdated.
func (i Interfaces) Update(existing, second map[string]int) (next Interfaces, moved bool) {
	fresh, others := unlike(existing, i.indexes), unlike(second, i.second)
	if len(fresh)+len(others) == 0 {
		return i, false
	}
	next = Interfaces{make(map[uint64]interfaceName), make(map[interfaceName]uint64), make(map[interfaceName]uint64)}
	maps.Copy(next.names, i.names)
	maps.Copy(next.indexes, i.indexes)
	maps.Copy(next.second, i.second)
	for name, index := range fresh { // First remove the outdated mappings.
		if before, known := next.indexes[name]; known {
			delete(next.names, before)
			moved = true
		}
		if before, known := next.names[index]; known {
			delete(next.indexes, before)
			moved = true
		}
		delete(next.indexes, name)
		if before, known := next.second[name]; known {
			delete(next.second, name)
			moved = moved || before != index
		}
	}
	for name, index := range fresh {
		next.names[index], next.indexes[name] = name, index
	}
	for name, index := range others {
		if before, known := next.second[name]; known && before != index {
			moved = true
		}
		if before, gone := next.indexes[name]; gone { // The name was the primary name of an interface that is renamed or removed.
			delete(next.names, before)
			delete(next.indexes, name)
			moved = true
		}
		next.second[name] = index
	}
	return next, moved
}

// unlike returns the names that are missing from known or have a different index there. It skips names that are too long for the
// shared form.
func unlike(names map[string]int, known map[interfaceName]uint64) map[interfaceName]uint64 {
	fresh := make(map[interfaceName]uint64)
	for text, index := range names {
		var name interfaceName
		if copy(name[:], text) < len(text) {
			continue
		}
		if before, is := known[name]; !is || before != uint64(index) {
			fresh[name] = uint64(index)
		}
	}
	return fresh
}

// Indexes returns the index of each interface, by name and by alternative name, in the form that Update takes.
func (i Interfaces) Indexes() (names, second map[string]int) {
	names, second = make(map[string]int, len(i.indexes)), make(map[string]int, len(i.second))
	for name, index := range i.indexes {
		names[name.String()] = int(index)
	}
	for name, index := range i.second {
		second[name.String()] = int(index)
	}
	return names, second
}

// first returns the primary name of an interface, given its primary or an alternative name. The shared form uses that name.
func (i Interfaces) first(name interfaceName) interfaceName {
	if index, is := i.second[name]; is {
		if first, known := i.names[index]; known {
			return first
		}
	}
	return name
}

// losesSecondName reports whether the interface with this index has an alternative name that it lacks in next.
func (i Interfaces) losesSecondName(index uint64, next Interfaces) bool {
	for name, of := range i.second {
		if of == index && next.second[name] != index {
			return true
		}
	}
	return false
}

// index returns the index of the interface with a name, if that is no greater than most.
func (i Interfaces) index(name interfaceName, most uint64, inKey bool) (uint64, error) {
	first := i.first(name)
	index, known := i.indexes[first]
	switch {
	case !known || index > most:
		return 0, missingInterface(name.String())
	case name != first && inKey: // The element would be read back under the primary name, as another key.
		return 0, &MissingInterface{name.String(), first.String()}
	}
	return index, nil
}

// An unknown interface index gets a placeholder name that no real interface can have: unknownMark, followed by the index in base
// 36 so that any index fits.
const unknownMark = "/"

// name returns the name for an index, and whether there is one.
func (i Interfaces) name(index uint64) (name interfaceName, known bool) {
	name, known = i.names[index]
	if !known && index != 0 {
		copy(name[:], unknownMark+strconv.FormatUint(index, 36))
		return name, false
	}
	return name, true
}

// missingInterface returns a MissingInterface. The name of an interface is public, but an index
// without a name is not: it is the bytes of a key or a value, which can be anything.
func missingInterface(name string) error {
	err := &MissingInterface{Name: name}
	if !err.HasName() {
		return private.Hide(err, "it has an interface index (see the agent's log) of the host that wrote it, which had no such interface")
	}
	return err
}

// unknownIndex extracts the index from a placeholder name, see unknownMark.
func unknownIndex(name string) (index uint64, is bool) {
	digits, is := strings.CutPrefix(name, unknownMark)
	index, err := strconv.ParseUint(digits, 36, 64)
	return index, is && err == nil
}

// clock converts between ticks of a Time, as a program on this host counts them, and ns
// since 1970. A tick is ns/per nanoseconds long.
//
// The boot time is rounded to whole ticks since 1970. So hosts with the same unit convert back and forth
// without any rounding, whenever they booted.
type clock struct {
	ns, per  uint64
	offset   int64  // add it to this host's ticks to get ticks since 1970
	earliest uint64 // the tick of this host's boot, at least 1
}

func (h *Host) clock(u unit) clock {
	c := clock{ns: u.ns, per: 1}
	var atBoot uint64
	if u.ns == 0 {
		c.ns, c.per = u.jiffies*uint64(time.Second), uint64(max(1, h.Hz))
		atBoot = h.Jiffies / u.jiffies
	}
	c.offset = int64(scale(uint64(max(0, h.Booted)), c.per, c.ns)) - int64(atBoot)
	c.earliest = max(1, atBoot)
	return c
}

// forever is the shared form of the greatest number that a field can hold, and of times
// after the year 2262.
const forever = math.MaxUint64

// shared returns the shared form of a number of ticks. most is the greatest number that the
// field can hold.
func (c clock) shared(ticks, most uint64) uint64 {
	if ticks == 0 {
		return 0
	}
	if ticks >= min(most, math.MaxInt64) {
		return forever
	}
	if int64(ticks) > math.MaxInt64-max(0, c.offset) {
		return forever
	}
	since1970 := scale(uint64(max(1, int64(ticks)+c.offset)), c.ns, c.per)
	if since1970 > math.MaxInt64 {
		return forever
	}
	return since1970
}

// host is the reverse of shared.
func (c clock) host(shared, most uint64) uint64 {
	if shared == 0 {
		return 0
	}
	if shared > math.MaxInt64 {
		return most
	}
	ticks := int64(scale(shared, c.per, c.ns)) - c.offset
	return min(uint64(max(ticks, int64(c.earliest))), most)
}

// scale returns n*by/over, rounded to the nearest integer. It saturates at math.MaxUint64.
func scale(n, by, over uint64) uint64 {
	high, low := bits.Mul64(n, by)
	low, carry := bits.Add64(low, over/2, 0)
	if high += carry; high >= over {
		return math.MaxUint64
	}
	quotient, _ := bits.Div64(high, low, over)
	return quotient
}
