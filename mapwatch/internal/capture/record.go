package capture

import (
	"encoding/binary"
	"fmt"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
)

// recordHeadBytes is the size of struct record in bpf/capture_record.h. After it
// come the key, the value and, with recordNamed, the name of the process.
const recordHeadBytes = 40

// commBytes is TASK_COMM_LEN, the size of Change.Comm and of the name in a
// record.
const commBytes = 16

// A record's flags hold a Source, a bit for an appended process name, and a bit each for a write by a
// thread or by a softirq. If neither of the last two bits is set, the Context is unknown.
const (
	recordSource  = 3
	recordNamed   = 4
	recordThread  = 8
	recordSoftirq = 16
	recordFlags   = 31
)

// softirqContext is set in the Context of a CPU's softirqs; the other bits are
// the CPU. Thread IDs are below 2^22 (PID_MAX_LIMIT).
const softirqContext bpfmap.Context = 1 << 31

// recordKind says which operation a record reports (enum kind in bpf/capture_record.h).
type recordKind uint32

const (
	recordUpdated recordKind = 1 // An update carries the key and the value.
	recordDeleted recordKind = 2 // A delete carries the key.
	recordTouched recordKind = 3 // A possible update carries only the key, which the receiver must look up.
	recordDrained recordKind = 4 // A lookup_and_delete_batch carries none of the keys that it deleted.
	recordEvicted recordKind = 5 // An LRU eviction carries the key, and perhaps the last value.
)

// record is one decoded ring record. Its key, value and comm point into the bytes that were decoded.
type record struct {
	captured   int64 // captured is when the hook ran, in nanoseconds of CLOCK_BOOTTIME.
	pidTgid    uint64
	slot, cpu  uint32
	kind       recordKind
	source     bpfmap.Source
	inherited  bool // inherited becomes Change.Inherited. The reader sets it after decoding.
	context    bpfmap.Context
	key, value []byte
	comm       []byte // comm is the writer's process name, or nil if the record has none.
}

// decodeRecord decodes one record of bpf/capture_record.h. Numbers have the native
// byte order, because the ring never leaves this host. decodeRecord returns an
// error for bytes that the programs cannot have written.
func decodeRecord(b []byte) (r record, _ error) {
	if len(b) < recordHeadBytes {
		return record{}, fmt.Errorf("decode ring record: %d bytes are less than a head of %d", len(b), recordHeadBytes)
	}
	r.captured = int64(binary.NativeEndian.Uint64(b[0:]))
	r.pidTgid = binary.NativeEndian.Uint64(b[8:])
	r.slot = binary.NativeEndian.Uint32(b[16:])
	r.cpu = binary.NativeEndian.Uint32(b[20:])
	r.kind = recordKind(binary.NativeEndian.Uint32(b[32:]))
	keyBytes := uint64(binary.NativeEndian.Uint32(b[24:]))
	valueBytes := uint64(binary.NativeEndian.Uint32(b[28:]))
	flags := binary.NativeEndian.Uint32(b[36:])
	r.source = bpfmap.Source(flags & recordSource)
	known := true
	switch flags & (recordThread | recordSoftirq) {
	case recordThread:
		r.context = bpfmap.Context(uint32(r.pidTgid))
		known = r.context != bpfmap.ContextUnknown && r.context&softirqContext == 0
	case recordSoftirq:
		r.context = softirqContext | bpfmap.Context(r.cpu)
	case recordThread | recordSoftirq:
		known = false
	}
	if !known {
		return record{}, fmt.Errorf("decode ring record: flags are %#x, the thread is %d", flags, uint32(r.pidTgid))
	}

	body := b[recordHeadBytes:]
	if flags&recordNamed != 0 && len(body) >= commBytes {
		at := len(body) - commBytes
		body, r.comm = body[:at], body[at:]
	}
	if keyBytes+valueBytes != uint64(len(body)) {
		return record{}, fmt.Errorf("decode ring record: key of %d and value of %d bytes in a body of %d", keyBytes, valueBytes, len(body))
	}
	if flags&^recordFlags != 0 || flags&recordNamed != 0 && r.comm == nil {
		return record{}, fmt.Errorf("decode ring record: flags are %#x", flags)
	}
	var wellFormed bool
	switch r.kind {
	case recordUpdated:
		wellFormed = keyBytes > 0 && valueBytes > 0
	case recordEvicted:
		wellFormed = keyBytes > 0
	case recordDeleted, recordTouched:
		wellFormed = keyBytes > 0 && valueBytes == 0
	case recordDrained:
		wellFormed = keyBytes == 0 && valueBytes == 0
	}
	if !wellFormed {
		return record{}, fmt.Errorf("decode ring record: kind %d with a key of %d and a value of %d bytes", r.kind, keyBytes, valueBytes)
	}
	r.key, r.value = body[:keyBytes:keyBytes], body[keyBytes:]
	return r, nil
}
