package schema

import (
	"errors"
	"iter"
	"math"
	"time"
)

// This file converts between moments and the numbers in Time fields, for an operator's writes.

// These are the errors of StoreTime.
var (
	ErrNoTime  = errors.New("it is no time field: give a number, or declare the member as time in the map's option fields")
	ErrTooLate = errors.New("the field cannot hold so late a time: give an earlier one")
)

// StoreTime writes a moment into the Time field at a place of a value in host form, in the field's
// unit. The host's clock has no number for a moment before its boot, so the field then gets the boot,
// and exact is false.
func (p *Part) StoreTime(value []byte, place Place, moment time.Time, h *Host) (exact bool, err error) {
	for i := range p.fields {
		f := &p.fields[i]
		isAtPlace := f.kind == Time && f.at == place.At && f.bytes == place.Bytes
		if !isAtPlace || !f.applies(value) {
			continue
		}
		if moment.After(time.Unix(0, math.MaxInt64)) {
			return false, ErrTooLate
		}
		wall := uint64(1) // Zero would mean never.
		if moment.After(time.Unix(0, 0)) {
			wall = uint64(moment.UnixNano())
		}
		c := h.clock(f.unit)
		ticks := c.host(wall, f.most())
		if ticks == f.most() {
			return false, ErrTooLate
		}
		f.number.Store(value[f.at:][:f.bytes], ticks)
		tick := scale(1, c.ns, c.per)
		return c.shared(ticks, f.most()) <= wall+tick, nil
	}
	return false, ErrNoTime
}

// A Reading is the content of a Time field on one host.
type Reading struct {
	Place
	Ticks  uint64
	Moment time.Time // Moment is zero if Ticks means never.
}

// Readings yields the Time fields of a value in host form.
func (p *Part) Readings(value []byte, h *Host) iter.Seq[Reading] {
	return func(yield func(Reading) bool) {
		for i := range p.fields {
			f := &p.fields[i]
			if f.kind != Time || !f.applies(value) {
				continue
			}
			r := Reading{Place: Place{Kind: Time, At: f.at, Bytes: f.bytes}, Ticks: f.load(value)}
			if wall := h.clock(f.unit).shared(r.Ticks, f.most()); wall != 0 && wall != forever {
				r.Moment = time.Unix(0, int64(wall))
			}
			if !yield(r) {
				return
			}
		}
	}
}
