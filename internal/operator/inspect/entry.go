package inspect

import (
	"cmp"
	"context"
	"encoding/hex"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option/keytext"
	"github.com/mapgossip/mapgossip/internal/reconcile"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// A Source gives access to one replicated map, whose state belongs to the event loop.
type Source interface {
	Name() string
	// Read calls f on the event loop. It returns the error of f, or the reason why f could not run. f must not
	// change the Map, and may keep only its Shape and Kernel.
	Read(ctx context.Context, f func(Map) error) error
}

// A Map is the state of a Source during one iteration of the event loop.
type Map struct {
	State      *reconcile.Map
	Shape      mapwatch.Shape // Shape has the sizes of the shared form, which members exchange.
	Kernel     hostmap.Map    // Kernel is nil while no kernel map is open.
	Counts     Counts
	Declared   keytext.Declaration
	Expire     time.Duration // Expire is the map's option.
	Incomplete bool          // Incomplete means that the kernel map is missing entries that it should hold.
}

// Counts are the sums of a map's count fields, which are stored apart from its entries.
type Counts interface {
	// AddSum writes the sums into the count fields of a copy's value, which must not share memory with the store.
	AddSum(to *policy.Copy)
	// Entryless returns a synthetic entry for each array element that has counts but no entry in the store.
	// It takes one step of w.
	Entryless(w *counter.Walk) []policy.Copy
}

// printer formats the entries of one map for output. Formatting is slower than copying, so a printer
// does not run on the event loop. A printer is not safe for concurrent use.
type printer struct {
	mapName       string
	kernel        hostmap.Map // kernel is the map whose types are in key and value. It may be nil.
	key, value    layout.Layout
	valueHasForms bool // valueHasForms means that the option "fields" declares how people type a member.
	declared      keytext.Declaration
	expire        time.Duration
	fields        *hostmap.Translated // fields translates the shared form into the host form of kernel.
}

// use makes the printer format by the types of a kernel map, which may be nil or closed.
func (p *printer) use(kernel hostmap.Map) {
	if kernel == p.kernel {
		return
	}
	p.kernel, p.fields, p.key, p.value = kernel, nil, layout.Layout{}, layout.Layout{}
	if kernel != nil {
		p.fields = kernel.Fields()
		p.key, p.value = hostmap.DeclaredLayouts(kernel)
	}
	p.valueHasForms = layout.IsDeclared(&p.value)
}

// absent returns an Entry that has only a key.
func (p *printer) absent(key []byte) status.Entry {
	key = p.fields.ShowKey(key)
	e := status.Entry{Map: p.mapName, Key: hex.EncodeToString(key)}
	e.KeyText, e.KeyAs = keyTexts(p.declared, &p.key, key)
	return e
}

// keyTexts returns Entry.KeyText and Entry.KeyAs.
func keyTexts(declared keytext.Declaration, by *layout.Layout, key []byte) (text, as string) {
	as = declared.Format(key)
	if as != "" && !declared.Implied { // If only a profile declares the key, scripts rely on the BTF text.
		return as, as
	}
	text = keytext.FormatPortable(*by, key)
	if as != "" || !layout.IsDeclared(by) {
		return text, as
	}
	as = by.Format(key)
	if as == text { // A load would take two equal texts for those of the option "key", and not convert them.
		return text, ""
	}
	return text, as
}

// KeyText returns a key of the store as people read it, or in hex if the map has no types.
func KeyText(kernel hostmap.Map, declared keytext.Declaration, key []byte) string {
	p := printer{declared: declared}
	p.use(kernel)
	e := p.absent(key)
	return cmp.Or(e.KeyAs, e.KeyText, e.Key)
}

func (p *printer) entry(c policy.Copy) status.Entry {
	e := p.absent(c.Key)
	e.Deleted = c.Deleted
	setVersion(&e, c.Version)
	e.Pending, e.Evicted = c.Pending, c.Evicted
	if !c.Deleted {
		e.Value, e.ValueText = p.valueOf(c.Value)
		e.Times = p.timesOf(c.Value)
	}
	return e
}

func setVersion(e *status.Entry, v crdt.Version) {
	at, found := v.Time.FoundAt()
	if !found {
		at = v.Time.Wall
	}
	e.Node, e.Time, e.Logical, e.Found = v.Member, time.Unix(0, at).UTC(), v.Time.Logical, found
}

// agesOf returns the ages of the time fields of a value in shared form.
func agesOf(of *schema.Part, value []byte, now time.Time) (ages []layout.Replacement) {
	for place, at := range of.Times(value) {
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

func (p *printer) kernelValue(found engine.Content) *status.KernelValue {
	if !found.Present {
		return &status.KernelValue{}
	}
	hex, text := p.valueOf(found.Value)
	return &status.KernelValue{Present: true, Value: hex, ValueText: text, Times: p.timesOf(found.Value)}
}

// valueOf translates a value of the store into this host's form, and formats it in hex and by its BTF type.
func (p *printer) valueOf(value []byte) (inHex, byType string) {
	value = p.fields.ShowValue(value)
	return hex.EncodeToString(value), keytext.FormatPortable(p.value, value)
}

// copy formats a member's answer about a key. It returns nil if neither that member's store nor its kernel map has the key.
func (p *printer) copy(key []byte, h gossip.Copy) *status.Entry {
	if !h.Known && !h.Kernel.Present {
		return nil
	}
	e := p.absent(key)
	if h.Known {
		e = p.entry(policy.Copy{Entry: h.Entry, Pending: h.Pending, Evicted: h.Evicted})
		var element []byte
		if h.Kernel.Present {
			element = h.Kernel.Value
		}
		p.addDetails(&e, h.Entry.Value, element)
	}
	if h.Kernel.Read {
		e.Kernel = p.kernelValue(engine.Content{Present: h.Kernel.Present, Value: h.Kernel.Value})
		switch {
		case !h.Known:
		case !e.Deleted && h.Kernel.Present:
			e.Kernel.Alike = p.fields.Alike(h.Entry.Value, h.Kernel.Value)
		case !e.Deleted || h.Kernel.Present: // Initial bytes alone make an element of an array present.
			e.Kernel.Alike = p.fields.IsBare(h.Entry.Value) && p.fields.IsBare(h.Kernel.Value)
		}
	}
	return &e
}
