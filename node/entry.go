package node

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/keytext"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/reconcile"
)

// Errors of methods that take the name of a map, a key or a member.
var (
	// ErrUnknownMap: this member replicates no map of that name.
	ErrUnknownMap = errors.New("unknown map")
	// ErrUnknownKey: neither this member's store nor its kernel map has the key.
	ErrUnknownKey = errors.New("unknown key")
	// ErrKey: the text or the bytes are no key of the map.
	ErrKey = keytext.ErrKey
	// ErrUnknownMember: no living member has that name, or it is this one.
	ErrUnknownMember = errors.New("unknown member")
)

// Entry is what one member has of a key. The JSON names are a contract.
type Entry struct {
	Map       string       `json:"map"`
	Key       string       `json:"key"`        // in hex
	KeyText   string       `json:"key_text"`   // by the key's type in the map's BTF; empty if there is none
	Value     string       `json:"value"`      // in hex; empty in a tombstone
	ValueText string       `json:"value_text"` // as KeyText
	Deleted   bool         `json:"deleted"`    // a tombstone
	Node      string       `json:"node"`       // the member that captured the change; empty: there is no entry, only Kernel
	Time      time.Time    `json:"time"`       // when the change was made, by the cluster's clock
	Logical   uint32       `json:"logical"`    // orders versions of the same time, and all that were found: the higher one is newer
	Found     bool         `json:"found"`      // the entry was in the map before an agent watched it: Time is when it was found there. It is older than every captured change
	Pending   bool         `json:"pending"`    // this member's kernel map does not have the entry yet
	Evicted   bool         `json:"evicted"`    // this member's kernel evicted the entry
	Kernel    *KernelValue `json:"kernel"`     // what the kernel map holds; null: it was not read
}

// KernelValue is what a kernel map holds for a key. The JSON names are a contract.
type KernelValue struct {
	Present   bool   `json:"present"`
	Value     string `json:"value"`      // in hex
	ValueText string `json:"value_text"` // as Entry.ValueText
	Alike     bool   `json:"alike"`      // the entry has the same value, but for time, local and count fields, which may differ
}

// Entry returns what this member has of a key, and what its kernel map holds. It reads both
// at the same moment, while no write is in flight. A tombstone is an entry, too.
//
// Errors: ErrUnknownMap, ErrKey if the key has the wrong size, ErrUnknownKey, ErrStopped,
// or the cause of the end of ctx.
func (n *Node) Entry(ctx context.Context, mapName string, key []byte) (Entry, error) {
	key, err := n.sharedKey(ctx, mapName, key)
	if err != nil {
		return Entry{}, err
	}
	h, _, kernel, err := n.replicator.copyOf(ctx, mapName, key)
	if err != nil {
		return Entry{}, err
	}
	p := printer{mapName: mapName}
	p.use(kernel)
	e := p.copy(key, h)
	if e == nil {
		return Entry{}, fmt.Errorf("key %x of map %s: %w: neither this member nor its kernel map has it", key, mapName, ErrUnknownKey)
	}
	return *e, nil
}

// lookUpForDisplay is lookUp for a reader who only wants to see the value. If a program
// overwrites the key all the time, it returns the latest read.
func (rp *replicator) lookUpForDisplay(b *binding, key []byte) (reconcile.Content, bool) {
	if found, ok := rp.lookUp(b, key); ok {
		return found[0], true
	}
	value, err := b.kernel.Lookup(key)
	if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
		return reconcile.Content{}, false
	}
	return reconcile.Content{Present: err == nil, Value: value}, true
}

// Layouts returns the types of a map's key and value. A layout is zero if the map has no
// BTF for it, or if there is no kernel map. Errors: ErrUnknownMap, ErrStopped, or the cause
// of the end of ctx.
func (n *Node) Layouts(ctx context.Context, mapName string) (key, value layout.Layout, err error) {
	var p printer
	var kernel hostmap.Map
	if err := n.maps.withMap(ctx, mapName, func(b *binding) error {
		kernel = b.kernel
		return nil
	}); err != nil {
		return layout.Layout{}, layout.Layout{}, err
	}
	p.use(kernel)
	return p.key, p.value, nil
}

// printer turns entries of one map into their exported form. That takes longer than to copy
// them, so it does not run on the event loop. It is not safe for concurrent use.
type printer struct {
	mapName    string
	kernel     hostmap.Map // the map that key and value are of; nil: none
	key, value layout.Layout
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
	return Entry{Map: p.mapName, Key: hex.EncodeToString(key), KeyText: keytext.Format(p.key, key)}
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
