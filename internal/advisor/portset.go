package advisor

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/host"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A program can have its free ports as the keys of a map: a port set. The first elements of a port set say little,
// because the program can allocate any of 60,000. So Suggest reads the whole set before and after it samples the other maps.

// portKeys are the keys of a map that may be a port set, at one moment.
type portKeys struct {
	has []bool        // by port; nil: it is no such map
	at  time.Duration // monotonic: when the read ended
}

var errNoPorts = errors.New("these are no ports")

// readPortKeys reads a map up to the first element that a port set cannot have. In an array, that is anything but 1.
func readPortKeys(ctx context.Context, m mapwatch.Map, view *host.View) portKeys {
	shape := m.Shape()
	if shape.Type != mapwatch.TypeHash && shape.Type != mapwatch.TypeArray || shape.KeyBytes != 2 && shape.KeyBytes != 4 || shape.ValueBytes > 8 ||
		shape.IsArray() && (shape.MaxEntries <= sample.LowestPort || shape.MaxEntries > math.MaxUint16+1) {
		return portKeys{}
	}
	k := portKeys{has: make([]bool, math.MaxUint16+1)}
	taken := binary.NativeEndian.AppendUint64(nil, 1)[:shape.ValueBytes]
	err := scan.Reader{}.Read(ctx, m, func(c scan.Chunk) error {
		for i := range c.Len {
			var key [4]byte
			copy(key[:], c.Key(i))
			port := binary.NativeEndian.Uint32(key[:])
			if port > math.MaxUint16 || shape.IsArray() && !bytes.Equal(c.Value(i), taken) {
				return errNoPorts
			}
			k.has[port] = true
		}
		return nil
	})
	if err == nil {
		k.at, err = view.Monotonic()
	}
	if err != nil {
		return portKeys{}
	}
	return k
}

// takenSince returns what was free in a map when it had these keys, and no longer is; nil: it is no port set.
func (k portKeys) takenSince(ctx context.Context, m mapwatch.Map, view *host.View) *sample.Pool {
	if k.has == nil {
		return nil
	}
	now, shape := readPortKeys(ctx, m, view), m.Shape()
	var taken []string
	for port, has := range now.has {
		if has != k.has[port] && has == shape.IsArray() {
			taken = append(taken, string(binary.NativeEndian.AppendUint32(nil, uint32(port))[:shape.KeyBytes]))
		}
	}
	if len(taken) == 0 {
		return nil
	}
	return sample.PoolOf(taken, k.at, now.at)
}
