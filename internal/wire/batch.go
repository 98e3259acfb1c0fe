package wire

import (
	"math/bits"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	timestampBytes = crdt.TimestampBytes
	maxOrigins     = 65535
	// A decoder that remembers maxInterned names of origins forgets them all.
	maxInterned = maxMarks
)

// batchFields is how many fields a batch has after the sender, without the optional OutlineID.
const batchFields = 13

// Batch is entries of one map in one frame, by columns.
type Batch struct {
	Seq     uint64  // unique in the sender, for Ack; 0: no acknowledgement is wanted
	Stream  bool    // it came by stream, and its Ack goes by stream too
	Session Session // of anti-entropy; 0: rumors
	Map
	Entries []crdt.Entry
}

// Decoder decodes messages. It uses the same memory for each batch. The zero Decoder is
// ready to use, and must not be copied after that.
type Decoder struct {
	reader  reader
	entries []crdt.Entry
	origins []string
	names   map[string]string // interned
	batch   Batch             // the one that Decode returned last
}

// intern returns name as a string. It returns the same string each time.
func (d *Decoder) intern(name []byte) string {
	if s, ok := d.names[string(name)]; ok {
		return s
	}
	if d.names == nil || len(d.names) >= maxInterned {
		d.names = make(map[string]string)
	}
	s := string(name)
	d.names[s] = s
	return s
}

func (d *Decoder) decodeBatch(r *reader) *Batch {
	b := &d.batch
	*b = Batch{Seq: r.uint(), Stream: r.flag(), Session: Session(r.uint()), Map: r.shape()}
	d.origins = d.origins[:0]
	r.list(maxOrigins, func() {
		name := r.blob(MaxNodeBytes)
		if len(name) == 0 {
			r.fail("origin without a name")
		}
		d.origins = append(d.origins, d.intern(name))
	})
	times := r.blob(MaxFrameBytes)
	who := r.blob(MaxFrameBytes)
	deleted := r.blob(MaxFrameBytes)
	keys := r.blob(MaxFrameBytes)
	values := r.blob(MaxFrameBytes)
	if r.more() {
		b.OutlineID = r.uint()
	}
	if r.end() != nil {
		return nil
	}
	n := len(times) / timestampBytes
	width := 1
	if len(d.origins) > 256 {
		width = 2
	}
	gone := 0
	for _, b := range deleted {
		gone += bits.OnesCount8(b)
	}
	if n == 0 || len(times) != n*timestampBytes || len(who) != n*width || len(deleted) != (n+7)/8 ||
		b.KeyBytes == 0 || len(keys) != n*b.KeyBytes || gone > n || len(values) != (n-gone)*b.ValueBytes ||
		n%8 != 0 && deleted[n/8]>>(n%8) != 0 {
		r.fail("columns of a batch do not match")
		return nil
	}
	if cap(d.entries) < n {
		d.entries = make([]crdt.Entry, n)
	}
	d.entries = d.entries[:n]
	b.Entries = d.entries
	for i := range b.Entries {
		at := int(who[i*width])
		if width == 2 {
			at = at<<8 | int(who[i*width+1])
		}
		if at >= len(d.origins) {
			r.fail("origin %d of %d", at, len(d.origins))
			return nil
		}
		t, err := crdt.ParseTimestamp(times[i*timestampBytes : (i+1)*timestampBytes])
		if err != nil {
			r.fail("timestamp: %v", err)
			return nil
		}
		e := crdt.Entry{
			Key:     keys[i*b.KeyBytes : (i+1)*b.KeyBytes : (i+1)*b.KeyBytes],
			Version: crdt.Version{Time: t, Member: d.origins[at]},
			Deleted: deleted[i/8]>>(i%8)&1 == 1,
		}
		if !e.Deleted {
			e.Value = values[:b.ValueBytes:b.ValueBytes]
			values = values[b.ValueBytes:]
		}
		b.Entries[i] = e
	}
	return b
}

// Room for more than keepEntries entries is released after use.
const keepEntries = 32 << 10

// Forget releases the last input. Call it after each batch.
func (d *Decoder) Forget() {
	if cap(d.entries) > keepEntries {
		d.entries = nil
	}
	clear(d.entries)
	d.entries = d.entries[:0]
	d.reader.reset(nil)
}

// Memory for frames of more than keepColumns bytes is released after use.
const keepColumns = 1 << 20

// BatchWriter encodes batches. It uses the same memory for each, and stores them by columns.
// Begin each batch with Reset.
type BatchWriter struct {
	Slots []crdt.Slot // of the entries, until the next Reset
	Size  int         // an upper bound of the frame

	sender string
	spec   *Map

	origins []string
	index   map[string]int // of origins
	times   []byte
	who     []uint16
	deleted []byte
	keys    []byte
	values  []byte
	frame   writer
}

// Reset begins a frame.
func (c *BatchWriter) Reset(sender string, spec *Map) {
	if c.index == nil {
		c.index = make(map[string]int, 4)
	}
	clear(c.index)
	clear(c.origins)
	if c.frame.buf.Cap() > keepColumns {
		c.frame, c.keys, c.values = writer{}, nil, nil
	}
	c.sender, c.spec = sender, spec
	c.Size = batchOverhead(sender, spec)
	c.Slots, c.origins, c.who = c.Slots[:0], c.origins[:0], c.who[:0]
	c.times, c.deleted, c.keys, c.values = c.times[:0], c.deleted[:0], c.keys[:0], c.values[:0]
}

// BatchBytes bounds the length of a batch of so many entries, without the names of their
// origins.
func BatchBytes(sender string, spec *Map, entries int) int {
	return batchOverhead(sender, spec) + entries*EntryBytes(spec)
}

// batchOverhead bounds the bytes of a batch without its entries.
func batchOverhead(sender string, spec *Map) int {
	return headerBytes + len(sender) + len(spec.Name) + len(spec.Type) + 96
}

// EntryBytes bounds what an entry of the map adds to a batch, without the name of its
// origin.
func EntryBytes(spec *Map) int { return timestampBytes + 3 + spec.KeyBytes + spec.ValueBytes }

// AddSlot adds the entry in a slot of the store. It does nothing about an empty slot. It
// returns false if the frame would grow over limit bytes; the first entry always fits.
func (c *BatchWriter) AddSlot(s *crdt.Store, slot crdt.Slot, limit int) bool {
	e, ok := s.At(slot)
	return !ok || c.AddEntry(slot, e, limit)
}

// AddEntry is AddSlot for an entry that the caller has at hand.
func (c *BatchWriter) AddEntry(slot crdt.Slot, e crdt.Entry, limit int) bool {
	if len(c.Slots) > 0 && (c.Size+EntryBytes(c.spec)+len(e.Version.Member)+3 > limit || len(c.Slots) >= maxOrigins) {
		return false
	}
	c.add(slot, e)
	return true
}

// add copies an entry, which must have the map's sizes.
func (c *BatchWriter) add(slot crdt.Slot, e crdt.Entry) {
	n := len(c.Slots)
	at := 0
	if n > 0 {
		at = int(c.who[n-1]) // often the same
	}
	if n == 0 || c.origins[at] != e.Version.Member {
		var ok bool
		if at, ok = c.index[e.Version.Member]; !ok {
			at = len(c.origins)
			c.index[e.Version.Member] = at
			c.origins = append(c.origins, e.Version.Member)
			c.Size += len(e.Version.Member) + 3
		}
	}
	c.Slots = append(c.Slots, slot)
	c.who = append(c.who, uint16(at))
	c.times = e.Version.Time.AppendBinary(c.times)
	c.keys = append(c.keys, e.Key...)
	if n%8 == 0 {
		c.deleted = append(c.deleted, 0)
	}
	if e.Deleted {
		c.deleted[n/8] |= 1 << (n % 8)
	} else {
		c.values = append(c.values, e.Value...)
	}
	c.Size += timestampBytes + 3 + len(e.Key) + len(e.Value)
}

// Encode returns the frame. It is the writer's own until the next Reset.
func (c *BatchWriter) Encode(seq uint64, stream bool, session Session) []byte {
	outlined := c.spec.OutlineID != 0
	fields := batchFields + optional(outlined)
	w := &c.frame
	w.begin(KindBatch, c.sender, fields, c.Size)
	w.uint(seq)
	w.flag(stream)
	w.uint(uint64(session))
	w.shape(*c.spec)
	w.texts(c.origins)
	w.blob(c.times)
	w.originColumn(c.who, len(c.origins))
	w.blob(c.deleted)
	w.blob(c.keys)
	w.blob(c.values)
	if outlined {
		w.uint(c.spec.OutlineID)
	}
	return w.finish()
}

// originColumn writes the index of each entry's origin: one byte each, or two (big endian)
// if there are more than 256 origins.
func (w *writer) originColumn(who []uint16, origins int) {
	width := 1
	if origins > 256 {
		width = 2
	}
	_ = w.enc.EncodeBytesLen(width * len(who))
	col := w.buf.AvailableBuffer()
	for _, at := range who {
		if width == 2 {
			col = append(col, byte(at>>8))
		}
		col = append(col, byte(at))
	}
	w.buf.Write(col)
}
