package hostmap

import (
	"bytes"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

var (
	errUnnamed    = errors.New("an interface index or a number in it has no name on this host: check it against the option fields")
	errNotCarried = errors.New("the dump is of another layout, and its times, interfaces or row numbers do not match the map's fields: " +
		"declare the same members in fields, with the sizes that they had")
	errLeftOut = errors.New("the option only leaves this element out: write it with its program's tool, or change that option")
)

// DeclaredLayouts returns the types by which people type and read the elements of m: those of BTF,
// with the forms in the option fields.
func DeclaredLayouts(m Map) (key, value layout.Layout) {
	if t := m.Fields(); t != nil && (t.declaredKey.Known() || t.declaredValue.Known()) {
		return t.declaredKey, t.declaredValue
	}
	return m.Layouts()
}

// AppendShared appends the shared form of an element that an operator gave in host form: the key,
// and then the value. value is nil for a delete. AppendShared fails if the element cannot be
// shared. m may be nil.
func (m *Translated) AppendShared(dst, key, value []byte) ([]byte, error) {
	if m == nil {
		return append(append(dst, key...), value...), nil
	}
	at := len(dst)
	dst, known := m.AppendSharedKey(dst, key)
	if m.leavesOut(key, value, dst[at:]) {
		return nil, errLeftOut
	}
	if known && value != nil {
		dst, known = m.appendSharedValue(dst, key, value)
	}
	if !known {
		return nil, errUnnamed
	}
	return dst, nil
}

// leavesOut reports whether the option "only" excludes an element in host form. value is nil for a delete.
func (m *Translated) leavesOut(key, value, sharedKey []byte) bool {
	if m.subset == nil {
		return false
	}
	matches := m.subset.InKey(key) && (value == nil || m.subset.Holds(key, value))
	return !matches && !m.isHeld(key, m.Host()) || m.IsTaken(sharedKey)
}

// AppendCarried is AppendShared for an element of a dump that has another layout; see schema.Part.Carry.
// sameFields means that the dump has the map's Fingerprint, so that the option "only" has let the
// element pass already. m may be nil.
func (m *Translated) AppendCarried(dst []byte, key, value schema.Dumped, sameFields bool) ([]byte, error) {
	if m == nil {
		if !bytes.Equal(key.Host, key.Shared) || !bytes.Equal(value.Host, value.Shared) {
			return nil, errNotCarried
		}
		return append(append(dst, key.Now...), value.Now...), nil
	}
	at := len(dst)
	dst, carried := m.schema.Key.Carry(dst, nil, key)
	if carried && !sameFields && m.leavesOut(key.Now, value.Now, dst[at:]) {
		return nil, errLeftOut
	}
	if carried {
		dst, carried = m.schema.Value.Carry(dst, key.Now, value)
	}
	if !carried {
		return nil, errNotCarried
	}
	return dst, nil
}

// Translates reports whether the host form has times or numbers that mean something else on another
// host or after a reboot. m may be nil.
func (m *Translated) Translates() bool {
	return m != nil && (m.HasNames() || m.schema.Key.HasKind(schema.Time) || m.schema.Value.HasKind(schema.Time))
}

// IsZero reports whether a value in shared form is all zeros, ignoring local fields that no
// other host starts with. In an array, such an element counts as absent. m may be nil.
func (m *Translated) IsZero(value []byte) bool {
	if m == nil {
		return !slices.ContainsFunc(value, func(b byte) bool { return b != 0 })
	}
	return m.absent(value)
}

// IsBare reports whether the map is an array with initial fields, and a value in shared form has no
// replicated byte other than zero. value is empty for an absent element. m may be nil.
func (m *Translated) IsBare(value []byte) bool {
	if m == nil || !m.Map.Shape().IsArray() || !m.schema.Value.HasInitial() {
		return false
	}
	return len(value) == 0 || m.replicatesZeros(value)
}

// Fingerprint identifies the meaning of the shared form: it returns a hash of the map's fields and
// Subset, or "" if the map has neither. Dump files contain the hash, so its computation must not
// change. m may be nil.
func (m *Translated) Fingerprint() string { return Fingerprint(m.String()) }

// Fingerprint returns the Translated.Fingerprint that belongs to a Translated.String.
func Fingerprint(fields string) string {
	if fields == "" {
		return ""
	}
	sum := fnv.New32a()
	sum.Write([]byte(fields))
	return fmt.Sprintf("%08x", sum.Sum32())
}
