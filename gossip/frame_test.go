package gossip

import (
	"encoding/binary"
	"hash/crc32"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/internal/wire"
)

// The frames of package wire by hand, so that a test can write wrong ones.
const (
	frameMagic       = 0xB6
	frameHeaderBytes = 11
	sampleSender     = "host-a-0123456789abcdef" // of samples
)

// sealed wraps a body as a frame with a right header.
func sealed(k byte, body []byte) []byte {
	frame := append([]byte{frameMagic, 1, k, 0, 0, 0, 0, 0, 0, 0, 0}, body...)
	binary.BigEndian.PutUint32(frame[3:], uint32(len(body)))
	resum(frame)
	return frame
}

// resum corrects the checksum of a frame.
func resum(frame []byte) {
	table := crc32.MakeTable(crc32.Castagnoli)
	binary.BigEndian.PutUint32(frame[7:], crc32.Update(crc32.Checksum(frame[:7], table), table, frame[frameHeaderBytes:]))
}

// bare is a frame of small numbers.
func bare(k wire.Kind, sender string, numbers ...byte) []byte {
	body := []byte{0x90 | byte(1+len(numbers)), 0xd9, byte(len(sender))}
	return sealed(byte(k), append(append(body, sender...), numbers...))
}

func sampleBatch() wire.Batch {
	return wire.Batch{Seq: 7, Stream: true, Session: 9, Map: Map{Name: "flows", Type: "hash", KeyBytes: 2, ValueBytes: 3}, Entries: []crdt.Entry{
		{Key: []byte("k1"), Value: []byte("v-1"), Version: crdt.Version{Time: crdt.Timestamp{Wall: 1_700_000_000_000_000_000, Logical: 5}, Member: "host-a"}},
	}}
}

// encodeBatch returns the frame. All entries must have the sizes of the batch.
func encodeBatch(b wire.Batch, sender string) []byte {
	var w wire.BatchWriter
	w.Reset(sender, &b.Map)
	for _, e := range b.Entries {
		w.AddEntry(0, e, 1<<20)
	}
	return w.Encode(b.Seq, b.Stream, b.Session)
}
