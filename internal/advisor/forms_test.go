package advisor

import (
	"encoding/binary"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
)

func TestAskPortOrder(t *testing.T) {
	isLittleEndian := binary.NativeEndian.Uint16([]byte{1, 0}) == 1
	for name, c := range map[string]struct {
		reversed bool
		uses     []code.Use
		asks     bool
	}{
		"rules":             {asks: isLittleEndian},
		"rules with __be16": {reversed: true},
		"connections":       {uses: []code.Use{inserts}},
	} {
		port := layout.Layout{Kind: layout.Int, Bytes: 2, Reversed: c.reversed}
		samples := &sample.Watched{Uses: c.uses}
		samples.Key.Layout = layout.Layout{Kind: layout.Struct, Bytes: 2, Fields: []layout.Field{{Name: "dst_port", Layout: port}}}
		samples.Value.Layout = samples.Key.Layout
		m := &candidate{Proposal: Proposal{Shared: true}, observation: &observation{samples: samples}}
		askPortOrder([]*candidate{m})
		if asks := strings.Contains(strings.Join(m.Questions, ""), "'key.dst_port: port', 'value.dst_port: port'"); asks != c.asks {
			t.Errorf("%s: %q", name, m.Questions)
		}
	}
}
