package wire

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/crdt"
)

// The files in testdata/protocol2 are from the first release. They have the three messages that
// members of it write in another way.

func released(t *testing.T, name string) string {
	t.Helper()
	dump, err := os.ReadFile(filepath.Join("testdata", "protocol2", name+".hex"))
	if err != nil {
		t.Fatal(err)
	}
	return string(dump)
}

// undump is the reverse of hex.Dump.
func undump(t *testing.T, dump string) (b []byte) {
	t.Helper()
	for line := range strings.Lines(dump) {
		some, err := hex.DecodeString(strings.ReplaceAll(line[10:58], " ", ""))
		if err != nil {
			t.Fatal(err)
		}
		b = append(b, some...)
	}
	return b
}

func TestProtocol2(t *testing.T) {
	progress := crdt.Report{Floor: 4, Marks: []crdt.Mark{{Member: "host-a", Has: 5, Stable: 6, Told: 7, Seen: 8, Out: 9, Fence: 10}, {Member: "host-b"}}}
	state := State{Nonce: 3, Reply: true, Ready: true, Order: 300, Maps: []MapState{
		{Map: Map{Name: "flows", Type: "hash", KeyBytes: 8, ValueBytes: 16, Since: 1_700_000_000_000_000_000}, Filled: true, Room: Room{1000, 7}, Known: true, Digest: crdt.Digest{1, 2, 3}, Progress: progress},
		{Map: Map{Name: "x", Type: "hash", KeyBytes: 4, ValueBytes: 65536}, Refused: true, Room: Room{MaxEntries: MaxRoom}},
	}, Lacking: []string{"acl", "nat"}}
	if got := hex.Dump(state.EncodeFor(ImpliedCapabilities(Protocol2, sampleSender), sampleSender)); got != released(t, "state") {
		t.Errorf("the first release would not understand this state:\n%s", got)
	}
	heard, err := decodeAny(undump(t, released(t, "state")))
	state.Maps[0].Since = 0 // it meant another time
	state.Maps, state.Lacking = state.Maps[:1], append(state.Lacking, "x")
	if err != nil || !reflect.DeepEqual(heard, state) {
		t.Errorf("state of the first release: %+v, %v, want %+v", heard, err, state)
	}

	batch := sampleBatch()
	var w BatchWriter
	w.Reset(sampleSender, &batch.Map)
	for _, e := range batch.Entries {
		w.add(0, e)
	}
	if got := hex.Dump(w.Encode(ImpliedCapabilities(Protocol2, sampleSender), batch.Seq, batch.Stream, batch.Session)); got != released(t, "batch") {
		t.Errorf("the first release would not understand this batch:\n%s", got)
	}
	heard, err = decodeAny(undump(t, released(t, "batch")))
	batch.Type = ""
	if err != nil || !reflect.DeepEqual(heard, batch) {
		t.Errorf("batch of the first release: %+v, %v, want %+v", heard, err, batch)
	}

	const asked = "\x93\xa5flows\x02\x03"
	if got := string(EncodeBucketsAsk(ImpliedCapabilities(Protocol2, sampleSender), small)); got != asked {
		t.Errorf("the first release would not understand this question for digests: %q", got)
	}
	untyped := small
	untyped.Type = ""
	if m, err := DecodeBucketsAsk([]byte(asked)); err != nil || m != untyped {
		t.Errorf("question of the first release for digests: %+v, %v", m, err)
	}

	bucket, err := DecodeBucketChunk(undump(t, released(t, "answer-bucket")), &small, crdt.BucketOf([]byte("k1")))
	if err != nil || len(bucket.Entries) != 1 || !reflect.DeepEqual(bucket.Entries[0], batch.Entries[0]) {
		t.Errorf("bucket of the first release: %+v, %v", bucket, err)
	}
}
