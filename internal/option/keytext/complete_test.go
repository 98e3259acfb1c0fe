package keytext

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestRowOfAnotherToolGetsAFilter(t *testing.T) {
	shape := mapwatch.Shape{Type: mapwatch.TypeHash, KeyBytes: 4}
	for row, want := range map[string]string{
		"0x55d0c0a01230: key=203.0.113.7 use=0 exp=58232": `awk 'sub(/^key=/, "", $2) {print $2}'`,
		"-A INPUT -s 203.0.113.7/32 -j DROP":              `awk '!/^#/ {print $4}'`,
		"deny 203.0.113.7":                                `awk '!/^#/ {print $2}'`,
		"port=80 addr=203.0.113.7":                        "no types",
		"not found":                                       "no types",
	} {
		if _, _, err := (Declaration{}).Append(nil, row, &shape, &layout.Layout{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", row, err, want)
		}
	}
}
