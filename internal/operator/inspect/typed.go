package inspect

import (
	"encoding/hex"
	"encoding/json"
	"time"

	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/node/status"
)

// TypedEntry is an Entry whose key and value are JSON values, see keytext.Types. Its other fields are
// those of Entry. The JSON names are a contract.
//
// A TypedEntry has no key_text, so that a typed load can tell it from a line of a dump in hex.
type TypedEntry struct {
	Key     json.RawMessage   `json:"key"`
	Value   json.RawMessage   `json:"value"` // Value is null in a tombstone, and if only the kernel map has the key.
	Deleted bool              `json:"deleted"`
	Node    string            `json:"node"`
	Time    time.Time         `json:"time"`
	Expires time.Time         `json:"expires,omitzero"`
	Logical uint32            `json:"logical,omitempty"`
	Found   bool              `json:"found,omitempty"`
	Pending bool              `json:"pending,omitempty"`
	Evicted bool              `json:"evicted,omitempty"`
	Kernel  *TypedKernelValue `json:"kernel,omitempty"`
}

// TypedKernelValue is a KernelValue with a JSON value. The JSON names are a contract.
type TypedKernelValue struct {
	Present bool            `json:"present"`
	Value   json.RawMessage `json:"value"` // Value is null unless Present.
	Alike   bool            `json:"alike"`
}

// TypedChange is a Change with a TypedEntry. The JSON names are a contract.
type TypedChange struct {
	TypedEntry
	Origin string         `json:"origin"`
	From   string         `json:"from,omitempty"`
	LagMS  float64        `json:"lag_ms,omitempty"`
	Writer *status.Writer `json:"writer,omitempty"`
	Lost   uint64         `json:"lost"`
}

// TypedDifference is a Difference with TypedEntries. The JSON names are a contract.
type TypedDifference struct {
	Key   json.RawMessage `json:"key"`
	Here  *TypedEntry     `json:"here"`
	There *TypedEntry     `json:"there"`
	Newer string          `json:"newer"`
}

// TypedPage is a Page with TypedEntries. The JSON names are a contract.
type TypedPage struct {
	Entries  []TypedEntry `json:"entries"`
	Matches  int          `json:"matches"`
	Offset   int          `json:"offset"`
	Previous string       `json:"previous"`
	Next     string       `json:"next"`
}

// TypedDifferenceOf converts a difference in a map with these types.
func TypedDifferenceOf(t *keytext.Types, d *status.Difference) TypedDifference {
	side := func(e *status.Entry) *TypedEntry {
		if e == nil {
			return nil
		}
		return new(Typed(t, e))
	}
	return TypedDifference{Key: t.KeyJSON(bytesOf(d.Key)), Here: side(d.Here), There: side(d.There), Newer: d.Newer}
}

// Typed converts an entry of a map with these types.
func Typed(t *keytext.Types, e *status.Entry) TypedEntry {
	typed := TypedEntry{Key: t.KeyJSON(bytesOf(e.Key)), Value: valueJSON(t, e.Value, e.Times), Deleted: e.Deleted, Node: e.Node, Time: e.Time, Expires: e.Expires,
		Logical: e.Logical, Found: e.Found, Pending: e.Pending, Evicted: e.Evicted}
	if k := e.Kernel; k != nil {
		typed.Kernel = &TypedKernelValue{k.Present, valueJSON(t, k.Value, k.Times), k.Alike}
	}
	return typed
}

// TypedChangeOf converts a change of a map with these types.
func TypedChangeOf(t *keytext.Types, c *status.Change) TypedChange {
	return TypedChange{Typed(t, &c.Entry), c.Origin, c.From, c.LagMS, c.Writer, c.Lost}
}

// HasTypes reports whether the texts of an entry were printed by these types. If not, the map has got
// a kernel map with other types, or another option "key".
func HasTypes(t *keytext.Types, e *status.Entry) bool {
	text, as := keyTexts(t.Declared, &t.Key, bytesOf(e.Key))
	sameKey := e.KeyAs == as && (t.Declared.Kind != "" || e.KeyText == text)
	return sameKey && (e.Value == "" || e.ValueText == keytext.FormatPortable(t.Value, bytesOf(e.Value)))
}

func bytesOf(inHex string) []byte {
	b, _ := hex.DecodeString(inHex) // A printer wrote it.
	return b
}

// Listed ends the present entries at the beginning of a watch. The JSON names are a contract.
type Listed struct {
	Entries int `json:"entries"`
}

// Lost says that a watch has skipped changes, because its reader was slow. The JSON names are a contract.
type Lost struct {
	Lost uint64 `json:"lost"`
}
