package diff

import (
	"bytes"
	"context"
	"errors"
)

// errDiffers ends a skim at its first difference.
var errDiffers = errors.New("the map differs from the previous read")

// skim reports whether the map has just the elements of the previous read, and that read has left
// nothing to pass. It passes no elements, and keeps the marks as they are.
//
// A skim that meets a write may skip elements. If it skips a known one, it differs from the marks.
// If it skips a new one, the kernel's count differs from their number.
func (b *batches) skim(ctx context.Context, p *pass) (unchanged bool, err error) {
	if !p.skimmer.HasLen(b.len) {
		return false, nil
	}
	valueBytes := p.shape.ElementBytes()
	position := 0
	err = p.skimmer.Skim(ctx, func(keys, values []byte, n int) error {
		if position+n > b.len {
			return errDiffers
		}
		for i := range n {
			at := b.index(position + i)
			key := keys[i*b.keyBytes:][:b.keyBytes]
			value := p.blanked(values[i*valueBytes:][:valueBytes])
			if !bytes.Equal(key, b.key(at)) || !b.marks[at].settledAt(p.hash(value)) {
				return errDiffers
			}
		}
		position += n
		return p.flush()
	})
	if errors.Is(err, errDiffers) {
		return false, nil
	}
	return err == nil && position == b.len && p.skimmer.HasLen(b.len), err
}
