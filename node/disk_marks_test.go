package node

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
	"github.com/mapgossip/mapgossip/test/need"
)

func TestStateOfLargestClusterIsPacked(t *testing.T) {
	need.Long(t)
	random, now := rand.New(rand.NewPCG(1, 1)), time.Now().UnixNano()
	recent := func() int64 { return now - random.Int64N(int64(time.Hour)) }
	for maps, version := range map[int]int{1: plainMetaVersion, 50: metaVersion} {
		kept := stateMeta{Version: version, Maps: make(map[string]mapMeta)}
		for i := range maps {
			progress := crdt.Report{Floor: recent()}
			for member := range 5000 {
				progress.Marks = append(progress.Marks, crdt.Mark{Member: fmt.Sprintf("ip-10-0-0-%04d.eu-central-1.compute.internal", member),
					Has: recent(), Stable: recent(), Told: recent(), Seen: recent(), Out: int64(member%2) * recent()})
			}
			kept.Maps[fmt.Sprint(i)] = mapMeta{Progress: progress}
		}
		text, err := kept.encode()
		if err != nil || len(text) > 16<<20 {
			t.Fatalf("%d maps take %d bytes: %v", maps, len(text), err)
		}
		if read, err := decodeMeta(text); err != nil || !reflect.DeepEqual(read, kept) {
			t.Errorf("the state of %d maps has changed, and has version %d: %v", maps, read.Version, err)
		}
	}
}

func FuzzPackedMarks(f *testing.F) {
	f.Add([]byte{0, 2, 2, 2, 2, 0, 0})
	f.Add([]byte{0, 2, 0x80})
	f.Fuzz(func(t *testing.T, packed []byte) {
		kept := stateMeta{Members: []string{"a"}, Maps: map[string]mapMeta{"flows": {Marks: packed}}}
		if kept.unpackMarks() == nil && len(kept.Maps["flows"].Progress.Marks) > len(packed)/7 {
			t.Errorf("%d bytes gave %d marks", len(packed), len(kept.Maps["flows"].Progress.Marks))
		}
	})
}
