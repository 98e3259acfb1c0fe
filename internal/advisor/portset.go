package advisor

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// A program can store its free ports as the keys of a map, here called a port set. Sampling the
// first elements of a port set says little, because the program can allocate any of 60,000 ports.
// So Suggest reads the whole set before and after it samples the other maps.

// portKeys is a snapshot of the keys of a map that may be a port set.
type portKeys struct {
	has []bool        // has is indexed by port. It is nil if the map is not a port set.
	at  time.Duration // at is the monotonic time at which the read ended.
}

var errNoPorts = errors.New("these are no ports")

// readPortKeys reads the keys of a port set. It returns the zero portKeys as soon as an element cannot
// belong to a port set. In an array, every nonzero value must be 1, which marks an allocated port.
func readPortKeys(ctx context.Context, m mapwatch.Map, view *host.View) portKeys {
	shape := m.Shape()
	isHashOrArray := shape.Type == mapwatch.TypeHash || shape.Type == mapwatch.TypeArray
	keyFitsPort := shape.KeyBytes == 2 || shape.KeyBytes == 4
	hasPortElements := isHashOrArray && keyFitsPort && shape.ValueBytes <= 8
	indexesArePorts := shape.MaxEntries > sample.LowestPort && shape.MaxEntries <= math.MaxUint16+1
	if !hasPortElements || (shape.IsArray() && !indexesArePorts) {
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

// takenSince returns the ports that were allocated since the snapshot k. It returns nil if there
// are none, or if the map is not a port set.
func (k portKeys) takenSince(ctx context.Context, m mapwatch.Map, view *host.View) *sample.Pool {
	if k.has == nil {
		return nil
	}
	now := readPortKeys(ctx, m, view)
	shape := m.Shape()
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
