package wire

import (
	"bytes"
	"errors"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
)

func TestNarrowFramesThatContradictThemselves(t *testing.T) {
	one := make([]byte, crdt.Buckets/8)
	one[9] = 1
	all := bytes.Repeat([]byte{0xff}, crdt.Buckets/8)
	for name, frame := range map[string][]byte{
		"no bucket":          SyncParts{1, 0, make([]byte, crdt.Buckets/8), 1, nil}.Encode(sampleSender),
		"too many parts":     SyncParts{1, 0, all, 4, make([]byte, 4*crdt.Buckets*printBytes)}.Encode(sampleSender),
		"short bucket map":   SyncParts{1, 0, one[:100], 1, make([]byte, printBytes)}.Encode(sampleSender),
		"no part":            SyncParts{1, 0, one, 0, nil}.Encode(sampleSender),
		"three parts":        SyncParts{1, 0, one, 3, make([]byte, 3*printBytes)}.Encode(sampleSender),
		"too few sums":       SyncParts{1, 0, one, 2, make([]byte, printBytes)}.Encode(sampleSender),
		"half a fingerprint": SyncPrints{1, 0, one[:1], 1, 0, make([]byte, 5)}.Encode(sampleSender),
		"too few prints":     SyncPrints{1, 0, one[:1], 3, 0, make([]byte, 2*printBytes)}.Encode(sampleSender),
		"prints at nowhere":  SyncPrints{1, 0, one[:1], 3, 1, make([]byte, 2*printBytes)}.Encode(sampleSender),
		"prints past total":  SyncPrints{1, 0, one[:1], 1, FramePrints, make([]byte, printBytes)}.Encode(sampleSender),
		"too many prints":    SyncPrints{1, 0, one[:1], MaxPrints + 1, 0, make([]byte, FramePrints*printBytes)}.Encode(sampleSender),
		"half a hint":        SyncLack{1, 0, one[:1], make([]byte, 11)}.Encode(sampleSender),
		"want without empty": SyncWant{1, one, nil, crdt.Report{}, 0}.Encode(sampleSender),
	} {
		if _, err := decodeAny(frame); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
