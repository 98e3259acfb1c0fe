package wire

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
	"pgregory.net/rapid"
)

var update = flag.Bool("update", false, "write the golden files that are missing")

var flows = Map{Name: "flows", Type: "hash", KeyBytes: 8, ValueBytes: 16}

const sampleSender = "host-a-0123456789abcdef"

// encode returns the frame. All entries must have the sizes of the batch.
func (b Batch) Encode(sender string) []byte {
	var c BatchWriter
	c.Reset(sender, &b.Map)
	for _, e := range b.Entries {
		c.add(0, e)
	}
	return c.Encode(b.Seq, b.Stream, b.Session)
}

func sampleBatch() Batch {
	return Batch{Seq: 7, Stream: true, Session: 9, Map: Map{Name: "flows", Type: "hash", KeyBytes: 2, ValueBytes: 3}, Entries: []crdt.Entry{
		{Key: []byte("k1"), Value: []byte("v-1"), Version: crdt.Version{Time: crdt.Timestamp{Wall: 1_700_000_000_000_000_000, Logical: 5}, Member: "host-a"}},
		{Key: []byte("k2"), Deleted: true, Version: crdt.Version{Time: crdt.Timestamp{Wall: 1_700_000_000_000_000_001}, Member: "host-b"}},
		{Key: []byte("k3"), Value: []byte("v-3"), Version: crdt.Version{Member: "host-a"}},
	}}
}

// samples is one frame of each kind.
func samples() map[string][]byte {
	digests := make([]uint64, crdt.Buckets)
	digests[1] = 1 << 63
	progress := crdt.Report{Floor: 4, Marks: []crdt.Mark{{Member: "host-a", Has: 5, Stable: 6, Told: 7, Seen: 8, Out: 9, Fence: 10}, {Member: "host-b"}}}
	return map[string][]byte{
		"ack":        Ack{1, 300, 1 << 40}.Encode(sampleSender),
		"batch":      sampleBatch().Encode(sampleSender),
		"goodbye":    Goodbye{}.Encode(sampleSender),
		"state":      State{Nonce: 3, Reply: true, Ready: true, Order: 300, Maps: []MapState{{Map: Map{Name: "flows", Type: "hash", KeyBytes: 8, ValueBytes: 16, Since: 1_700_000_000_000_000_000}, Filled: true, Room: Room{1000, 7}, Known: true, Digest: crdt.Digest{1, 2, 3}, Progress: progress}, {Map: Map{Name: "x", Type: "hash", KeyBytes: 4, ValueBytes: 65536}, Room: Room{MaxEntries: MaxRoom}}}, Lacking: []string{"acl", "nat"}}.Encode(sampleSender),
		"syncend":    SyncEnd{77}.Encode(sampleSender),
		"syncrefuse": SyncRefuse{77, "too many sessions"}.Encode(sampleSender),
		"syncstart":  SyncStart{77, flows, digests, progress}.Encode(sampleSender),
		"syncwant":   SyncWant{77, Differing(digests, make([]uint64, crdt.Buckets)), make([]byte, crdt.Buckets/8), progress, 0}.Encode(sampleSender),
		"syncparts":  SyncParts{77, 3, Differing(digests, make([]uint64, crdt.Buckets)), 2, []byte("sum-1.sum-2.")}.Encode(sampleSender),
		"syncprints": SyncPrints{77, 3, []byte{1}, FramePrints + 2, FramePrints, []byte("print1print2")}.Encode(sampleSender),
		"synclack":   SyncLack{77, 3, []byte{5}, []byte("hash-keywalltime")}.Encode(sampleSender),
		"ask":        Ask{Nonce: 5, Kind: AskCopy, Body: EncodeCopyAsk("flows", []byte("key-0001"))}.Encode(sampleSender),
		// In these, no two flags or numbers that follow each other are equal.
		"stateask":   State{Nonce: 3, Reply: true}.Encode(sampleSender),
		"askbuckets": Ask{Nonce: 5, Kind: AskBuckets, Body: EncodeBucketsAsk(flows)}.Encode(sampleSender),
		"askbucket":  Ask{Nonce: 5, Kind: AskBucket, Body: EncodeBucketAsk("flows", 4, 70_000)}.Encode(sampleSender),
		"askkey":     Ask{Nonce: 5, Kind: AskInstallKey, Body: EncodeKeyAsk([]byte("0123456789abcdef"))}.Encode(sampleSender),
		"askremove":  Ask{Nonce: 5, Kind: AskRemove, Body: EncodeRemoveAsk("host-b")}.Encode(sampleSender),
		"answernone": Answer{Nonce: 5, Body: Copy{Evicted: true, Kernel: KernelValue{Read: true}}.Encode()}.Encode(sampleSender),
		"answer":     Answer{Nonce: 5, Status: AnswerFailed, Reason: "no such map", Body: sampleBodies()["held"]}.Encode(sampleSender),
		"invite":     Invite{From: Cluster{ID: "0123456789abcdef", Stage: Formed}, To: Cluster{ID: "fedcba9876543210", Stage: Alone}, Addr: "192.0.2.1:7946"}.Encode(sampleSender),
		"metamember": Meta{Protocol: 1, Node: "host-a", BootID: "0123456789abcdef", Version: "v1.2.3", Cluster: Cluster{ID: "0123456789abcdef", Stage: Formed}}.Encode(),
		"card":       Card{Seeds: []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:7946"), netip.MustParseAddrPort("[2001:db8::1]:1")}, Leads: []string{"host-b-0123456789abcdef"}, BySeed: true}.Encode(sampleSender),
		"syncchunk":  SyncChunk{77, 3}.Encode(sampleSender),
		"ways":       Ways{{Node: "host-b", Packets: true}, {Node: "host-c", Streams: true, Hears: true}}.Encode(sampleSender),
		"meta":       Meta{Protocol: 1, Node: "host-a", BootID: "0123456789abcdef", Start: 1_700_000_000_000_000_000, Version: "v1.2.3"}.Encode(),
		"metazone":   Meta{Protocol: 1, Node: "host-a", BootID: "0123456789abcdef", Version: "v1.2.3", Zone: "east"}.Encode(),
	}
}

// wantGolden compares a message with its golden file. The last release knows these bytes,
// so -update writes only the files that are missing.
func wantGolden(t *testing.T, name string, message []byte) {
	t.Helper()
	path, got := filepath.Join("testdata", name+".hex"), hex.Dump(message)
	want, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) && *update {
		want, err = []byte(got), os.WriteFile(path, []byte(got), 0o644)
	}
	if err != nil || got != string(want) {
		t.Errorf("%s has changed (%v):\n%s\nwant\n%s", name, err, got, want)
	}
}

// Members of different versions run together: these bytes do not change.
func TestGoldenFrames(t *testing.T) {
	for name, frame := range samples() {
		wantGolden(t, name, frame)
	}
}

func decodeAny(frame []byte) (any, error) {
	f, err := Open(frame)
	if err != nil {
		return nil, err
	}
	message, err := new(Decoder).Decode(f)
	if b, ok := message.(*Batch); ok {
		return *b, err
	}
	return message, err
}

func TestFramesRoundTrip(t *testing.T) {
	for name, frame := range samples() {
		if strings.HasPrefix(name, "meta") {
			m, err := DecodeMeta(frame)
			if err != nil || m.Name() != "host-a-0123456789abcdef" || len(frame) > 512 {
				t.Errorf("meta: %+v, %v", m, err)
			}
			continue
		}
		if _, err := decodeAny(frame); err != nil {
			t.Errorf("frame %s: %v", name, err)
		}
		for cut := range len(frame) {
			if _, err := decodeAny(frame[:cut]); !errors.Is(err, ErrMalformed) {
				t.Fatalf("frame %s cut to %d bytes: %v", name, cut, err)
			}
		}
		for i := range frame {
			broken := bytes.Clone(frame)
			broken[i] ^= 0x40
			if _, err := decodeAny(broken); err == nil {
				t.Fatalf("frame %s with byte %d flipped was taken", name, i)
			}
		}
	}
	decoded, err := decodeAny(samples()["batch"])
	if want := sampleBatch(); err != nil || !reflect.DeepEqual(decoded, want) {
		t.Errorf("batch: %+v, %v; want %+v", decoded, err, want)
	}
}

func TestUnknownKindsAreSkipped(t *testing.T) {
	frame := newFrame(99, sampleSender, 0, 64).finish()
	if _, err := Open(frame); !errors.Is(err, ErrUnknownKind) {
		t.Errorf("unknown kind: %v", err)
	}
	frame = Goodbye{}.Encode(sampleSender)
	frame[1] = 2
	binary.BigEndian.PutUint32(frame[7:], frameSum(frame))
	if _, err := Open(frame); !errors.Is(err, ErrUnknownKind) {
		t.Errorf("unknown version: %v", err)
	}
}

func TestLongestMetaFits(t *testing.T) {
	m := Meta{Protocol: Protocol, Node: strings.Repeat("n", MaxNodeBytes), BootID: strings.Repeat("b", BootIDBytes), Start: -1 << 63, Version: strings.Repeat("v", MaxVersionBytes), Zone: strings.Repeat("z", MaxZoneBytes)}
	if n := len(m.Encode()); n > 512 {
		t.Errorf("%d bytes, memberlist panics over 512", n)
	}
	if got, err := DecodeMeta(m.Encode()); err != nil || got != m {
		t.Errorf("%+v, %v", got, err)
	}
}

// Any batch survives, is no larger than was expected, and holds many origins.
func TestBatchRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := Batch{Seq: rapid.Uint64().Draw(t, "seq"), Map: Map{Name: "m", KeyBytes: rapid.IntRange(1, 20).Draw(t, "key"), ValueBytes: rapid.IntRange(0, 40).Draw(t, "value")}}
		n := rapid.IntRange(1, 600).Draw(t, "n")
		origins := rapid.IntRange(1, 400).Draw(t, "origins")
		for i := range n {
			e := crdt.Entry{
				Key:     bytes.Repeat([]byte{byte(i)}, b.KeyBytes),
				Deleted: rapid.Bool().Draw(t, "deleted"),
				Version: crdt.Version{Time: crdt.Timestamp{Wall: rapid.Int64Min(0).Draw(t, "wall"), Logical: rapid.Uint32().Draw(t, "logical")}, Member: fmt.Sprint("n", i%origins)},
			}
			if !e.Deleted {
				e.Value = bytes.Repeat([]byte{byte(i)}, b.ValueBytes)
			}
			b.Entries = append(b.Entries, e)
		}
		frame := b.Encode(sampleSender)
		var cols BatchWriter
		cols.Reset(sampleSender, &b.Map)
		for _, e := range b.Entries {
			cols.add(0, e)
		}
		if len(frame) > cols.Size {
			t.Fatalf("frame has %d bytes, at most %d were expected", len(frame), cols.Size)
		}
		decoded, err := decodeAny(frame)
		if err != nil {
			t.Fatal(err)
		}
		for i, e := range decoded.(Batch).Entries {
			if e.Compare(b.Entries[i]) != 0 || !bytes.Equal(e.Key, b.Entries[i].Key) {
				t.Fatalf("entry %d is %+v, want %+v", i, e, b.Entries[i])
			}
		}
	})
}

// sealed wraps a body as a frame with a right header, so that fuzzing gets past
// the checksum.
func sealed(k byte, body []byte) []byte {
	w := &writer{}
	w.buf.Write([]byte{magic, version, k, 0, 0, 0, 0, 0, 0, 0, 0})
	w.buf.Write(body)
	return w.finish()
}

func FuzzFrame(f *testing.F) {
	for name, frame := range samples() {
		if name != "meta" {
			f.Add(frame[2], frame[headerBytes:])
		}
	}
	f.Fuzz(func(t *testing.T, k byte, body []byte) {
		frame := sealed(k, body)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		decoded, err := decodeAny(frame)
		runtime.ReadMemStats(&after)
		// The decoder itself takes a few KiB; a batch some 90 bytes an entry of 14.
		if spent := after.TotalAlloc - before.TotalAlloc; spent > 64<<10+16*uint64(len(frame)) {
			t.Fatalf("%d bytes of input cost %d bytes of memory", len(frame), spent)
		}
		if err != nil && !errors.Is(err, ErrMalformed) && !errors.Is(err, ErrUnknownKind) {
			t.Fatalf("error of another kind: %v", err)
		}
		if b, ok := decoded.(Batch); ok && err == nil {
			again := b.Encode(sampleSender)
			if b2, err := decodeAny(again); err != nil || len(b2.(Batch).Entries) != len(b.Entries) {
				t.Fatalf("what was decoded does not survive: %v", err)
			}
		}
		_, _ = decodeAny(body)
	})
}

func FuzzMeta(f *testing.F) {
	f.Add(samples()["meta"])
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := DecodeMeta(b)
		if err == nil && (m.Node == "" || len(m.Encode()) > 512) {
			t.Fatalf("taken: %+v", m)
		}
	})
}

// TestMarksOfAFrameAreBounded: a frame's memory is not a multiple of what one may be long.
func TestMarksOfAFrameAreBounded(t *testing.T) {
	told := State{Order: 1}
	for i := range 1 + maxFrameMarks/maxMarks {
		told.Maps = append(told.Maps, MapState{Map: Map{Name: fmt.Sprint(i), KeyBytes: 1}})
		for range maxMarks {
			told.Maps[i].Progress.Marks = append(told.Maps[i].Progress.Marks, crdt.Mark{Member: "m"})
		}
	}
	if _, err := decodeAny(told.Encode(sampleSender)); err == nil {
		t.Error("too many marks were taken")
	}
	told.Maps = told.Maps[1:]
	if _, err := decodeAny(told.Encode(sampleSender)); err != nil {
		t.Errorf("as many as there may be: %v", err)
	}
}
