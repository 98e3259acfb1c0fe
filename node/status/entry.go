package status

import (
	"iter"
	"time"
)

// Entry is one member's state of a key, formatted for output. The JSON names are a contract.
type Entry struct {
	Map string `json:"map"`
	Key string `json:"key"` // Key is in hex.
	// KeyText is the key in readable form: as in KeyAs if the user has set the option "key", and otherwise formatted by its BTF
	// type. It is empty if there is neither.
	KeyText   string    `json:"key_text"`
	KeyAs     string    `json:"key_as,omitempty"` // KeyAs is the key as the options "key" and "fields" or the profile declare it, such as 192.0.2.1.
	Value     string    `json:"value"`            // Value is in hex. It is empty in a tombstone.
	ValueText string    `json:"value_text"`       // ValueText is the value formatted by its BTF type. It is empty without a type.
	Deleted   bool      `json:"deleted"`          // Deleted marks a tombstone.
	Node      string    `json:"node"`             // Node is the member that captured the change. It is empty if only the kernel map has the key.
	Time      time.Time `json:"time"`             // Time is when the change was made, by the cluster's clock.
	// Logical orders versions with equal times, and those of pre-existing elements (Found). Higher is newer.
	Logical uint32       `json:"logical"`
	Found   bool         `json:"found"`   // Found marks a pre-existing element, which loses to every captured change. Time is then when an agent first saw it.
	Pending bool         `json:"pending"` // Pending means that the member's kernel map does not have the entry yet.
	Evicted bool         `json:"evicted"` // Evicted means that the member's kernel has evicted the entry from an LRU map.
	Kernel  *KernelValue `json:"kernel"`  // Kernel is the element in the kernel map. It is nil if the kernel map was not read.

	ValueAges string `json:"value_ages,omitempty"` // ValueAges is ValueText with time fields as ages, such as "3s ago". It is empty without such fields, and in a Change or Difference.
	// ValueShown is the value for people, if it has local fields or declared members: ValueAges, ValueText or Value with
	// the kernel map's bytes in these fields. A dash stands for a field whose bytes are unknown, as in
	// a Change or Difference.
	ValueShown string `json:"value_shown,omitempty"`
	// Expires is when the option "expire" deletes the entry, unless it is written or refreshed. It
	// is zero without that option, if a deadline makes the entry permanent, and in a Change or Difference.
	Expires time.Time `json:"expires,omitzero"`

	// If a map has fields, a dump also has the host-independent form in hex, so that a load can restore the entry on any host.
	SharedKey    string `json:"shared_key,omitempty"`
	SharedValue  string `json:"shared_value,omitempty"`
	SharedFields string `json:"shared_fields,omitempty"` // SharedFields is a fingerprint of the options "fields" and "only".

	Times Times `json:"-"` // Times has the time fields of Value. It is nil without such fields, and in the answers of a Client.
}

// KernelValue is what a kernel map holds for a key. The JSON names are a contract.
type KernelValue struct {
	Present   bool   `json:"present"`
	Value     string `json:"value"`      // Value is in hex.
	ValueText string `json:"value_text"` // ValueText is formatted like Entry.ValueText.
	Alike     bool   `json:"alike"`      // Alike means that the entry has the same value, ignoring time, local and count fields.

	Times Times `json:"-"` // Times has the time fields of Value. It is nil without such fields, and in the answers of a Client.
}

// Times lists the time fields of a value. The bytes of the value cannot replace it, because they have
// no number for a moment before this host's boot.
type Times interface {
	// All yields each field, except those that are zero or mean forever.
	All() iter.Seq[TimeField]
}

// TimeField is one time field of a value.
type TimeField struct {
	At, Bytes int // At and Bytes are the field's offset and size in the value.
	Time      time.Time
}

// Copy is one member's entry for a key. The JSON names are a contract.
type Copy struct {
	Node  string `json:"node"`
	Self  bool   `json:"self"`
	Error string `json:"error"` // Error says why the member gave no usable answer.
	Entry *Entry `json:"entry"` // Entry is nil if the member does not have the key.

	// Mismatch is set if the cause of Error is that the two members exchange no entries of the map.
	Mismatch string `json:"mismatch,omitempty"`
}

// These are the values of Copy.Mismatch.
const (
	MismatchMap    = "no such map"
	MismatchLayout = "other layout"
	MismatchHeld   = "held back"
)

// Difference is a key for which two members have different entries, or whose entry is missing from
// one member's kernel map (Entry.Pending, Entry.Evicted). The JSON names are a contract.
type Difference struct {
	Key     string `json:"key"`
	KeyText string `json:"key_text"`
	Here    *Entry `json:"here"`  // Here is nil if this member has no entry.
	There   *Entry `json:"there"` // There is nil if the other member has no entry.
	Newer   string `json:"newer"` // Newer names the entry that will win: "here" or "there", or "" if both are equal.
}

// Change is one change of a map, as it happens. The JSON names are a contract.
type Change struct {
	Entry
	Origin string  `json:"origin"` // Origin is OriginLocal if this member captured the change, and else OriginRemote.
	From   string  `json:"from"`   // From is the member that sent the change. It is empty for a local change.
	LagMS  float64 `json:"lag_ms"` // LagMS is the delay from the write until this member merged it, or 0 if unknown.
	Writer *Writer `json:"writer"` // Writer made a local change. It is nil unless a hook saw the change.
	Lost   uint64  `json:"lost"`   // Lost counts the changes dropped just before this one, because the reader was slow.
}

// These are the values of Change.Origin.
const (
	OriginLocal  = "local"
	OriginRemote = "remote"
)

// Writer says who made a local change. The JSON names are a contract.
type Writer struct {
	Source  string `json:"source"`  // Source is a mapwatch.Source as text: a syscall, a program, or a program in an interrupt.
	PID     int    `json:"pid"`     // PID is in the initial PID namespace. In an interrupt, it names the interrupted process.
	Process string `json:"process"` // Process is the process's name (comm, up to 15 bytes), or "" if unknown.
	CPU     int    `json:"cpu"`
}
