package inspect

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/node/status"
)

// An entry has zeros or the writer's old bytes in its local fields. This file shows people what the
// kernel map holds there, and when the entry expires.

// hiddenByte stands for a byte of a local field in hex.
const hiddenByte = "--"

// listed formats an entry of this member for a listing. It reads the kernel map if the entry has local fields.
func (p *printer) listed(c policy.Copy) status.Entry {
	e := p.entry(c)
	var element []byte
	if !c.Deleted && p.hasLocal() {
		element, _ = p.kernel.Lookup(c.Key) // After an error, the local fields are hidden.
	}
	p.addDetails(&e, c.Value, element)
	return e
}

// addDetails fills the fields of e that depend on the present. value is the entry's, and element is the
// kernel map's or nil. Both are in shared form.
func (p *printer) addDetails(e *status.Entry, value, element []byte) {
	if e.Deleted {
		return
	}
	var ages []layout.Replacement
	if p.fields.HasTimes() && p.value.Known() {
		ages = agesOf(&p.fields.Schema().Value, value, p.fields.Now())
	}
	if ages != nil {
		e.ValueAges = layout.FormatWith(p.value, p.fields.ShowValue(value), ages)
	}
	e.ValueShown = p.valueShown(value, element, ages)
	if p.expire > 0 && e.Node != "" && !p.fields.IsPermanent(value) {
		latest, _ := p.fields.LatestTime(value)
		e.Expires = slices.MaxFunc([]time.Time{e.Time.Add(p.expire), latest}, time.Time.Compare).UTC()
	}
}

// passing formats an entry without reading the kernel map, for a change or a difference.
func (p *printer) passing(c policy.Copy) status.Entry {
	e := p.entry(c)
	if !c.Deleted {
		e.ValueShown = p.valueShown(c.Value, nil, nil)
	}
	return e
}

func (p *printer) hasLocal() bool {
	return p.fields != nil && p.fields.Schema().Value.HasKind(schema.Local)
}

// valueShown returns Entry.ValueShown.
func (p *printer) valueShown(value, element []byte, ages []layout.Replacement) string {
	if !p.hasLocal() && !p.valueHasForms {
		return ""
	}
	part := &p.fields.Schema().Value
	mask := part.LocalMask(value)
	switch {
	case mask == nil && p.valueHasForms:
		return layout.FormatWith(p.value, p.fields.ShowValue(value), ages)
	case mask == nil:
		return ""
	}
	// In a per-CPU map, each CPU has its own local fields, so no single number is true.
	known := len(element) == len(value) && p.fields.Map.Shape().CPUs == 0 && bytes.Equal(mask, part.LocalMask(element))
	shown := p.fields.ShowValue(value)
	for i, bits := range mask {
		shown[i] &^= bits
		if known {
			shown[i] |= element[i] & bits
		}
	}
	switch {
	case known:
		return layout.FormatWith(p.value, shown, ages)
	case p.value.Known():
		return layout.FormatWith(layout.Hide(p.value, mask), shown, ages)
	}
	digits := hex.AppendEncode(nil, shown)
	for i, bits := range mask {
		if bits == 0xff {
			copy(digits[2*i:], hiddenByte)
		}
	}
	return string(digits)
}

// TypeShown formats an Entry.ValueShown in hex by a type that the agent could not read.
func TypeShown(by layout.Layout, shown string) string {
	b, err := hex.DecodeString(strings.ReplaceAll(shown, hiddenByte, "00"))
	if err != nil || len(b) != by.Bytes {
		return shown
	}
	mask := make([]byte, len(b))
	for i := range mask {
		if shown[2*i:][:2] == hiddenByte {
			mask[i] = 0xff
		}
	}
	return layout.Hide(by, mask).Format(b)
}
