package schema

// Bits is a set of bits in a key or value in host form.
type Bits []bitRun

// bitRun has the same bits in each of some adjacent bytes.
type bitRun struct {
	span
	mask byte
}

// LocalBits returns the bits of the Local fields that have no condition. It leaves out the start time
// of the counters' window (Field.Since), which the counters depend on.
func (p *Part) LocalBits() Bits {
	var bits Bits
	since := p.Since()
	for i := range p.fields {
		f := &p.fields[i]
		isSince := since.Bytes > 0 && f.at == since.At
		if f.kind != Local || isSince || len(f.when) > 0 {
			continue
		}
		for j := range f.bytes {
			bits = bits.with(f.at+j, f.own(j))
		}
	}
	return bits
}

// with adds some bits of the byte at an offset.
func (b Bits) with(at int, mask byte) Bits {
	last := len(b) - 1
	if last >= 0 && b[last].to == at && b[last].mask == mask {
		b[last].to++
		return b
	}
	return append(b, bitRun{span{at, at + 1}, mask})
}

// Clear sets the bits to zero in a key or value.
func (b Bits) Clear(part []byte) {
	for _, run := range b {
		if run.mask == 0xff {
			clear(part[run.from:run.to])
			continue
		}
		for i := run.from; i < run.to; i++ {
			part[i] &^= run.mask
		}
	}
}
