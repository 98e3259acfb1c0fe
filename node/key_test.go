package node_test

import (
	"encoding/hex"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/nodetest"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// TestOneKey checks that an ambiguous key text means the key that the map has. If the map has both keys, the error names them.
// Omitted fields are zero, or are taken from the only key that matches the given fields.
func TestOneKey(t *testing.T) {
	be16 := layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	be32 := layout.Layout{Kind: layout.Int, Type: "__be32", Bytes: 4, Reversed: true}
	pair := layout.Layout{Kind: layout.Struct, Type: "struct key", Bytes: 4, Fields: []layout.Field{{Name: "port", Layout: be16}, {Name: "id", Offset: 16, Layout: be16}}}
	for _, test := range []struct {
		name  string
		by    layout.Layout
		steps []string // +KEY writes it; TEXT KEY, or TEXT and a part of the error
	}{
		{"number", be32, []string{
			"10000005 10000005", "+00989685", "10000005 00989685", "0x10000005 10000005", "+10000005", "10000005 0x00989685",
		}},
		{"struct", pair, []string{
			"port=1 00010000", "+00010002", "port=1 00010002", "+00010003", "port=1 several", "+00010000", "port=1 00010000", "id=3 00010003",
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := nodetest.New(t, 1, simnet.Link{Delay: time.Millisecond})
				c, kernel, m := r.Prepare(0, mapwatch.Shape{KeyBytes: 4, ValueBytes: 1})
				c.Kernel = &witness{Kernel: kernel, key: test.by}
				a := r.Start(c, kernel, m)
				nodetest.Pass(5 * time.Second)
				for _, step := range test.steps {
					if digits, is := strings.CutPrefix(step, "+"); is {
						key, _ := hex.DecodeString(digits)
						if err := m.Write(key, []byte{1}, 0); err != nil {
							t.Fatal(err)
						}
						nodetest.Pass(time.Second)
						continue
					}
					text, want, _ := strings.Cut(step, " ")
					got, err := a.ParseKey(t.Context(), "flows", text)
					if hex.EncodeToString(got) != want && (!errors.Is(err, node.ErrKey) || !strings.Contains(err.Error(), want)) {
						t.Errorf("%s is %x, %v, want %s", text, got, err, want)
					}
				}
			})
		})
	}
}
