package schema

import "slices"

// This file tells a host's own bytes from those that the agent has written.

// HasInitial reports whether a Local field starts with the writer's bytes (Field.Initial).
func (p *Part) HasInitial() bool {
	return slices.ContainsFunc(p.fields, func(f field) bool { return f.initial })
}

// HasInitialBytes reports whether a field with Field.Initial is not zero in a value of either form.
func (p *Part) HasInitialBytes(value []byte) bool {
	for i := range p.fields {
		if f := &p.fields[i]; f.initial && f.applies(value) {
			for j := range f.bytes {
				if value[f.at+j]&f.own(j) != 0 {
					return true
				}
			}
		}
	}
	return false
}

// TakeInitial copies the fields with Field.Initial from one CPU's value to another, unless that has
// initial bytes of its own. Both values are in host form.
func (p *Part) TakeInitial(to, from []byte) {
	if p.HasInitialBytes(to) {
		return
	}
	for i := range p.fields {
		if f := &p.fields[i]; f.initial && f.applies(to) && f.applies(from) {
			for j := range f.bytes {
				to[f.at+j] |= from[f.at+j] & f.own(j)
			}
		}
	}
}

// IsVacant reports whether a value in host form is all zeros outside its Count fields. The counts
// of other hosts can reach an array element before its entry does.
func (p *Part) IsVacant(value []byte) bool {
	from := 0
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Count {
			if !isAll(value[from:f.at], 0) {
				return false
			}
			from = f.at + f.bytes
		}
	}
	return isAll(value[from:], 0)
}

// UnmarkInitial removes the fields with Field.Initial from a result of Part.Keep, so that a write
// of value fills those fields.
func (p *Part) UnmarkInitial(keep, value []byte) {
	for i := range p.fields {
		if f := &p.fields[i]; f.initial && f.applies(value) {
			for j := range f.bytes {
				keep[f.at+j] &^= f.own(j)
			}
		}
	}
}

// AppendLocal appends the bits of the Local fields of a value in either form. The agent's overwrites
// leave these bits alone. A field whose condition does not hold gives zeros.
func (p *Part) AppendLocal(dst, value []byte) []byte {
	return p.appendOwn(dst, value, func(*field) bool { return true })
}

// AppendInserted is AppendLocal for the element that the agent inserts for an entry's value.
func (p *Part) AppendInserted(dst, entry []byte) []byte {
	return p.appendOwn(dst, entry, func(f *field) bool { return f.initial })
}

// appendOwn is AppendLocal with zeros for the fields that selects rejects.
func (p *Part) appendOwn(dst, value []byte, selects func(*field) bool) []byte {
	for i := range p.fields {
		f := &p.fields[i]
		if f.kind != Local {
			continue
		}
		if !selects(f) || !f.applies(value) {
			dst = append(dst, make([]byte, f.bytes)...)
			continue
		}
		for j := range f.bytes {
			dst = append(dst, value[f.at+j]&f.own(j))
		}
	}
	return dst
}

// AppendCounts appends the Count fields of a value in either form.
func (p *Part) AppendCounts(dst, value []byte) []byte {
	for i := range p.fields {
		if f := &p.fields[i]; f.kind == Count {
			dst = append(dst, value[f.at:][:f.bytes]...)
		}
	}
	return dst
}

// AddKept adds the Local and Count fields of value to those of sum. Both can be in either form. A
// field with Field.Initial is left alone, because other hosts would start with the sum.
func (p *Part) AddKept(sum, value []byte) {
	for i := range p.fields {
		switch f := &p.fields[i]; {
		case f.kind == Count:
			c := Counter{f.at, f.bytes}
			c.Store(sum, c.Load(sum)+c.Load(value))
		case f.kind == Local && !f.initial && f.applies(sum) && f.applies(value):
			carry := 0
			for j := range f.bytes {
				to := &sum[f.at+j]
				added := int(*to&f.own(j)) + int(value[f.at+j]&f.own(j)) + carry
				*to = *to&^f.own(j) | byte(added)&f.own(j)
				carry = added >> 8
			}
		}
	}
}

// CopyKept gives value the fields of sum that AddKept adds up.
func (p *Part) CopyKept(value, sum []byte) {
	for i := range p.fields {
		f := &p.fields[i]
		if !f.kept() || f.initial || !f.applies(sum) || !f.applies(value) {
			continue
		}
		for j := range f.bytes {
			value[f.at+j] = value[f.at+j]&^f.own(j) | sum[f.at+j]&f.own(j)
		}
	}
}
