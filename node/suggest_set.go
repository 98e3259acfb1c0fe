package node

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/schema"
)

// A program can have its free ports in a map whose keys they are, see portSet. The first elements of such a map say
// little: the program can take any of 60,000. So Suggest reads all of it before and after it watches the others.

// portKeys are the keys of a map that may be a portSet, at one moment.
type portKeys struct {
	has []bool        // by port; nil: it is no such map
	at  time.Duration // monotonic: when the read ended
}

var errNoPorts = errors.New("these are no ports")

// readPortKeys reads a map up to the first element that a portSet cannot have. In an array, that is anything but 1.
func readPortKeys(ctx context.Context, m mapwatch.Map) portKeys {
	shape := m.Shape()
	if shape.Type != mapwatch.TypeHash && shape.Type != mapwatch.TypeArray || shape.KeyBytes != 2 && shape.KeyBytes != 4 || shape.ValueBytes > 8 ||
		shape.IsArray() && (shape.MaxEntries <= lowestPort || shape.MaxEntries > math.MaxUint16+1) {
		return portKeys{}
	}
	k := portKeys{has: make([]bool, math.MaxUint16+1)}
	taken := binary.NativeEndian.AppendUint64(nil, 1)[:shape.ValueBytes]
	err := m.Scan(ctx, func(keys, values []byte, n int) error {
		for i := range n {
			var key [4]byte
			copy(key[:], keys[i*shape.KeyBytes:][:shape.KeyBytes])
			port := binary.NativeEndian.Uint32(key[:])
			if port > math.MaxUint16 || shape.IsArray() && !bytes.Equal(values[i*shape.ValueBytes:][:shape.ValueBytes], taken) {
				return errNoPorts
			}
			k.has[port] = true
		}
		return nil
	})
	if err == nil {
		k.at, err = readMonotonic()
	}
	if err != nil {
		return portKeys{}
	}
	return k
}

// takenSince returns what was free in a map when it had these keys, and no longer is; nil: it is no portSet.
func (k portKeys) takenSince(ctx context.Context, m mapwatch.Map) *schema.Pool {
	if k.has == nil {
		return nil
	}
	now, shape := readPortKeys(ctx, m), m.Shape()
	var taken []string
	for port, has := range now.has {
		if has != k.has[port] && has == shape.IsArray() {
			taken = append(taken, string(binary.NativeEndian.AppendUint32(nil, uint32(port))[:shape.KeyBytes]))
		}
	}
	if len(taken) == 0 {
		return nil
	}
	return schema.PoolOf(taken, k.at, now.at)
}
