package hostmap

import (
	"errors"
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/mapgossip/mapgossip/internal/schema"
)

var (
	errUnnamed = errors.New("an interface index or a number in it has no name on this host: check it against the option fields")
	errLeftOut = errors.New("the option only leaves this element out: write it with its program's tool, or change that option")
)

// AppendShared appends the shared form of an element that an operator gave in host form: the key,
// and then the value. value is nil for a delete. AppendShared fails if the element cannot be
// shared. m may be nil.
func (m *Translated) AppendShared(dst, key, value []byte) ([]byte, error) {
	if m == nil {
		return append(append(dst, key...), value...), nil
	}
	at := len(dst)
	dst, known := m.AppendSharedKey(dst, key)
	if m.subset != nil {
		matches := m.subset.InKey(key) && (value == nil || m.subset.Holds(key, value))
		if !matches && !m.isHeld(key, m.Host()) || m.IsTaken(dst[at:]) {
			return nil, errLeftOut
		}
	}
	if known && value != nil {
		dst, known = m.appendSharedValue(dst, key, value)
	}
	if !known {
		return nil, errUnnamed
	}
	return dst, nil
}

// Translates reports whether the host form has times or numbers that mean something else on another
// host or after a reboot. m may be nil.
func (m *Translated) Translates() bool {
	return m != nil && (m.HasNames() || m.schema.Key.HasKind(schema.Time) || m.schema.Value.HasKind(schema.Time))
}

// IsZero reports whether a value in shared form is all zeros, ignoring local fields. In an array,
// such an element counts as absent. m may be nil.
func (m *Translated) IsZero(value []byte) bool {
	if m == nil {
		return !slices.ContainsFunc(value, func(b byte) bool { return b != 0 })
	}
	return m.absent(value)
}

// Fingerprint identifies the meaning of the shared form: it returns a hash of the map's fields and
// Subset, or "" if the map has neither. Dump files contain the hash, so its computation must not
// change. m may be nil.
func (m *Translated) Fingerprint() string {
	fields := m.String()
	if fields == "" {
		return ""
	}
	sum := fnv.New32a()
	sum.Write([]byte(fields))
	return fmt.Sprintf("%08x", sum.Sum32())
}
