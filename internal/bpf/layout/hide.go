package layout

import "slices"

// Hide returns a type that Format prints with a dash for each member whose bits are all in mask. These
// bits must be zero in the bytes to print. An array is hidden as a whole, or in what all its elements hide.
func Hide(l Layout, mask []byte) Layout {
	switch {
	case !l.Known() || len(mask) != l.Bytes || isZero(mask):
	case !slices.ContainsFunc(mask, func(b byte) bool { return b != 0xff }):
		return Layout{Kind: Kernel, Type: l.Type, Bytes: l.Bytes}
	case l.Kind == Array:
		common := slices.Clone(mask[:l.Element.Bytes])
		for i, bits := range mask {
			common[i%len(common)] &= bits
		}
		l.Element = new(Hide(*l.Element, common))
	case l.isAggregate():
		l.Fields = slices.Clone(l.Fields)
		for i := range l.Fields {
			f := &l.Fields[i]
			switch m := (member{offset: f.Offset, bits: f.Bits, layout: &f.Layout}); {
			case !m.within(mask):
			case f.Bits == 0:
				f.Layout = Hide(f.Layout, m.bytes(mask))
			case loadBits(mask, f.Offset, f.Bits) == ^uint64(0)>>(64-f.Bits):
				f.Layout = Layout{Kind: Enum, Bytes: f.Layout.Bytes, Names: []Name{{Name: "-"}}}
			}
		}
	}
	return l
}
