package crdt

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"strconv"
	"time"
)

// TimestampBytes is the length of an encoded Timestamp.
const TimestampBytes = 12

// Timestamp is a reading of a hybrid logical clock: physical time, and a
// counter for events in the same nanosecond or while physical time stood still.
// The zero Timestamp is older than all others. Timestamps without a Wall belong
// to entries that were found in a map at the first start: no one knows when
// they were written.
type Timestamp struct {
	Wall    int64  `json:"Wall"`    // nanoseconds since the Unix epoch, never negative in a valid Timestamp
	Logical uint32 `json:"Logical"` // order within Wall
}

// Compare returns -1 if t is older than u, 1 if it is newer, and 0 if they are
// equal.
func (t Timestamp) Compare(u Timestamp) int {
	if c := cmp.Compare(t.Wall, u.Wall); c != 0 {
		return c
	}
	return cmp.Compare(t.Logical, u.Logical)
}

// Next returns the smallest Timestamp greater than t: Logical plus one, carried
// into Wall. The greatest Timestamp, in the year 2262, returns itself;
// Clock.Observe refuses it before that year.
func (t Timestamp) Next() Timestamp {
	switch {
	case t.Logical < math.MaxUint32:
		t.Logical++
	case t.Wall < math.MaxInt64:
		t.Wall++
		t.Logical = 0
	}
	return t
}

// String formats t for people: RFC 3339 in UTC with nine digits of nanoseconds,
// then "/" and Logical if that is not 0. Without a Wall it returns "oldest".
// The strings do not sort like the timestamps; the encodings of AppendBinary
// do.
func (t Timestamp) String() string {
	if t.Wall == 0 {
		return "oldest"
	}
	s := time.Unix(0, t.Wall).UTC().Format("2006-01-02T15:04:05.000000000Z")
	if t.Logical != 0 {
		s += "/" + strconv.FormatUint(uint64(t.Logical), 10)
	}
	return s
}

// AppendBinary appends TimestampBytes to b: Wall, then Logical, both big
// endian. So encodings of valid timestamps sort like the timestamps.
// ParseTimestamp refuses the encoding of a negative Wall.
func (t Timestamp) AppendBinary(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, uint64(t.Wall))
	return binary.BigEndian.AppendUint32(b, t.Logical)
}

// ParseTimestamp decodes the encoding of AppendBinary. The error wraps
// ErrMalformed if b is not exactly TimestampBytes long or Wall is negative.
func ParseTimestamp(b []byte) (Timestamp, error) {
	if len(b) != TimestampBytes {
		return Timestamp{}, fmt.Errorf("parse timestamp: %d bytes instead of %d: %w", len(b), TimestampBytes, ErrMalformed)
	}
	wall := binary.BigEndian.Uint64(b)
	if wall > math.MaxInt64 {
		return Timestamp{}, fmt.Errorf("parse timestamp: before 1970 or after 2262: %w", ErrMalformed)
	}
	return Timestamp{Wall: int64(wall), Logical: binary.BigEndian.Uint32(b[8:])}, nil
}
