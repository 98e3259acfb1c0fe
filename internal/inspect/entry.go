package inspect

import (
	"context"
	"encoding/hex"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/internal/phrase"
	"github.com/mapgossip/mapgossip/internal/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// A Source is one replicated map.
type Source interface {
	Name() string
	// Read calls f on the event loop, and returns the error of f or why it could not call f. f must not
	// change the Map, and may keep only its Shape and Kernel.
	Read(ctx context.Context, f func(Map) error) error
}

// A Map is the state of a Source during one iteration of the event loop.
type Map struct {
	State      *reconcile.Map
	Shape      mapwatch.Shape // in shared form
	Kernel     hostmap.Map    // nil: there is none
	Counts     Counts
	Declared   keytext.Declaration
	Incomplete bool // the kernel map is missing entries that it should hold
}

// Counts are the sums of a map's count fields, which are stored apart from its entries.
type Counts interface {
	// AddSum writes the sums into the value of a copy that owns its memory.
	AddSum(to *reconcile.Copy)
	// Entryless makes an entry for each element of an array that has nothing but counts.
	Entryless() []reconcile.Copy
}

// Entry is what one member has of a key. The JSON names are a contract.
type Entry struct {
	Map       string       `json:"map"`
	Key       string       `json:"key"`              // in hex
	KeyText   string       `json:"key_text"`         // by the key's type in the map's BTF; empty if there is none
	KeyAs     string       `json:"key_as,omitempty"` // as the option key or the profile declares it, such as 192.0.2.1
	Value     string       `json:"value"`            // in hex; empty in a tombstone
	ValueText string       `json:"value_text"`       // as KeyText
	Deleted   bool         `json:"deleted"`          // a tombstone
	Node      string       `json:"node"`             // the member that captured the change; empty: there is no entry, only Kernel
	Time      time.Time    `json:"time"`             // when the change was made, by the cluster's clock
	Logical   uint32       `json:"logical"`          // orders versions of the same time, and all that were found: the higher one is newer
	Found     bool         `json:"found"`            // the entry was in the map before an agent watched it: Time is when it was found there. It is older than every captured change
	Pending   bool         `json:"pending"`          // this member's kernel map does not have the entry yet
	Evicted   bool         `json:"evicted"`          // this member's kernel evicted the entry
	Kernel    *KernelValue `json:"kernel"`           // what the kernel map holds; null: it was not read

	ValueAges string `json:"value_ages,omitempty"` // ValueText with its time fields as ages, such as "3s ago"; empty without such fields, and in changes and differences

	// A dump of a map with fields also has the shared form, in hex, from which a load restores the entry on any host.
	SharedKey    string `json:"shared_key,omitempty"`
	SharedValue  string `json:"shared_value,omitempty"`
	SharedFields string `json:"shared_fields,omitempty"` // SharedFields is a fingerprint of the options fields and only.
}

// KernelValue is what a kernel map holds for a key. The JSON names are a contract.
type KernelValue struct {
	Present   bool   `json:"present"`
	Value     string `json:"value"`      // in hex
	ValueText string `json:"value_text"` // as Entry.ValueText
	Alike     bool   `json:"alike"`      // the entry has the same value, but for time, local and count fields, which may differ
}

// printer turns entries of one map into their exported form. That takes longer than to copy
// them, so it does not run on the event loop. It is not safe for concurrent use.
type printer struct {
	mapName    string
	kernel     hostmap.Map // the map that key and value are of; nil: none
	key, value layout.Layout
	declared   keytext.Declaration
	fields     *hostmap.Translated // of kernel
}

// use takes the types of kernel, which may be nil or closed.
func (p *printer) use(kernel hostmap.Map) {
	if kernel == p.kernel {
		return
	}
	p.kernel, p.fields, p.key, p.value = kernel, nil, layout.Layout{}, layout.Layout{}
	if kernel != nil {
		p.fields = kernel.Fields()
		p.key, p.value = kernel.Layouts()
	}
}

// absent returns an Entry that has only a key.
func (p *printer) absent(key []byte) Entry {
	key = p.fields.ShowKey(key)
	e := Entry{Map: p.mapName, Key: hex.EncodeToString(key), KeyAs: p.declared.Format(key)}
	if e.KeyText = e.KeyAs; e.KeyAs == "" || p.declared.Implied { // Scripts rely on the text that a map with a profile has always had.
		e.KeyText = keytext.Format(p.key, key)
	}
	return e
}

func (p *printer) entry(c reconcile.Copy) Entry {
	e := p.absent(c.Key)
	e.Deleted, e.Node = c.Deleted, c.Version.Member
	at, found := c.Version.Time.FoundAt()
	if !found {
		at = c.Version.Time.Wall
	}
	e.Time, e.Logical, e.Found = time.Unix(0, at).UTC(), c.Version.Time.Logical, found
	e.Pending, e.Evicted = c.Pending, c.Evicted
	if !c.Deleted {
		e.Value, e.ValueText = p.valueOf(c.Value)
	}
	return e
}

// valueAges returns Entry.ValueAges for an entry of the store.
func (p *printer) valueAges(e crdt.Entry) string {
	if e.Deleted || !p.fields.HasTimes() || !p.value.Known() {
		return ""
	}
	ages := agesOf(&p.fields.Schema().Value, e.Value, p.fields.Now())
	if ages == nil {
		return ""
	}
	return layout.FormatWith(p.value, p.fields.ShowValue(e.Value), ages)
}

// agesOf returns the ages of the time fields of a value in shared form.
func agesOf(of *schema.Part, value []byte, now time.Time) (ages []layout.Replacement) {
	for place, at := range schema.Times(of, value) {
		text := "just now"
		if age := now.Sub(at).Truncate(time.Second); age > 0 {
			text = phrase.Rounded(age) + " ago"
		} else if age < 0 {
			text = "in " + phrase.Rounded(-age)
		}
		ages = append(ages, layout.Replacement{At: place.At, Bytes: place.Bytes, Text: text})
	}
	return ages
}

func (p *printer) kernelValue(found reconcile.Content) *KernelValue {
	if !found.Present {
		return &KernelValue{}
	}
	hex, text := p.valueOf(found.Value)
	return &KernelValue{Present: true, Value: hex, ValueText: text}
}

// valueOf returns a value of the store in hex and by its type, as this host's kernel map would
// have it.
func (p *printer) valueOf(value []byte) (inHex, byType string) {
	value = p.fields.ShowValue(value)
	return hex.EncodeToString(value), keytext.Format(p.value, value)
}

// copy returns the Entry for what a member has of a key; nil if it has nothing.
func (p *printer) copy(key []byte, h gossip.Copy) *Entry {
	if !h.Known && !h.Kernel.Present {
		return nil
	}
	e := p.absent(key)
	if h.Known {
		e = p.entry(reconcile.Copy{Entry: h.Entry, Pending: h.Pending, Evicted: h.Evicted})
		e.ValueAges = p.valueAges(h.Entry)
	}
	if h.Kernel.Read {
		e.Kernel = p.kernelValue(reconcile.Content{Present: h.Kernel.Present, Value: h.Kernel.Value})
		e.Kernel.Alike = h.Known && !e.Deleted && h.Kernel.Present && p.fields.Alike(h.Entry.Value, h.Kernel.Value)
	}
	return &e
}
