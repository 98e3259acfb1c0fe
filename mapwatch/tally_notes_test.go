//go:build linux

package mapwatch_test

import (
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// TestReleasedNotes checks that a Tally continues from the notes that a release has pinned. Their
// names and bytes are stored data, so this test spells them out: never change them.
func TestReleasedNotes(t *testing.T) {
	const (
		pin     = "tally_%d_0b53e933fc0fcb64_8x8_16x4"
		element = "0000000000000000 8200000000000000 0900000000000000" // The counters have 130 and 9.
		// This host has counted the rest of each counter.
		others, othersNarrow = 30, 2
		own, ownNarrow       = 100, 7
	)
	for _, test := range []struct {
		name, note string
		mark       uint32
		unnoted    uint16
	}{
		{"0.3.0 to 0.6.0", "0100000000000000 1e00000000000000 0200000000000000", 1, 0},
		{"0.7.0, after a reset", "0300000000000000 1e00000000000000 0200000000000000", 3, 0},
		{"0.8.0, with a redeclared counter", "0200000002000000 1e00000000000000 0200000000000000", 2, 1 << 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			m, _ := newCountedMap(t, ebpf.Hash, 1)
			key := make([]byte, 4)
			write := []mapwatch.Op{{Key: key, Value: unhex(t, element)}}
			m.Apply(write)
			noError(t, write[0].Err)
			dir := filepath.Join(filepath.Dir(m.Shape().Target), "mapgossip")
			noError(t, os.Mkdir(dir, 0o700))
			notes, err := ebpf.NewMap(&ebpf.MapSpec{Name: "tally", Type: ebpf.Hash, Flags: unix.BPF_F_NO_PREALLOC,
				KeySize: 4, ValueSize: 24, MaxEntries: 2 * uint32(m.Shape().MaxEntries)})
			noError(t, err)
			defer notes.Close()
			noError(t, notes.Put(key, unhex(t, test.note)))
			noError(t, notes.Pin(filepath.Join(dir, fmt.Sprintf(pin, m.Shape().ID))))

			tally, err := m.Tally([]mapwatch.Counter{{At: 8, Bytes: 8}, {At: 16, Bytes: 4}}, valueLayout(m))
			noError(t, err)
			defer tally.Close()
			if author := tally.Author(); author != 0x0b53e933fc0fcb64 {
				t.Errorf("the author is %016x, want the one in the pin's name", author)
			}

			// An operation that expects another mark learns what the note says.
			ops := []mapwatch.TallyOp{{Key: key, Mark: 9, Others: []uint64{0, 0}, Own: []uint64{0, 0}}}
			tally.Exchange(ops)
			var got *mapwatch.TallyMismatch
			want := &mapwatch.TallyMismatch{Mark: test.mark, Unnoted: test.unnoted,
				Others: []uint64{others, othersNarrow}, Found: []uint64{others + own, othersNarrow + ownNarrow}}
			if !errors.As(ops[0].Err, &got) || !reflect.DeepEqual(got, want) {
				t.Fatalf("the note is read as %#v (%v), want %#v", got, ops[0].Err, want)
			}

			// The other hosts have counted 5 more. The release must find its own format after a rollback.
			ops = []mapwatch.TallyOp{{Key: key, Mark: 4, Found: got.Found, Others: []uint64{others + 5, othersNarrow}, Own: []uint64{own, ownNarrow}}}
			tally.Exchange(ops)
			noError(t, ops[0].Err)
			if ops[0].Own[0] != own || ops[0].Own[1] != ownNarrow || packetsOf(t, m) != own+others+5 {
				t.Errorf("this host has counted %d, and the sum is %d, want [%d %d] and %d", ops[0].Own, packetsOf(t, m), own, ownNarrow, own+others+5)
			}
			note, err := notes.LookupBytes(key)
			noError(t, err)
			if want := unhex(t, "0400000000000000 2300000000000000 0200000000000000"); string(note) != string(want) {
				t.Errorf("the note has become %x, want %x", note, want)
			}
		})
	}
}

// unhex decodes hex digits with blanks between them.
func unhex(t *testing.T, text string) []byte {
	t.Helper()
	decoded, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	noError(t, err)
	return decoded
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
