package main

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/node"
)

func TestDelaysSayHowLateAMapIs(t *testing.T) {
	var out strings.Builder
	writeDelays(&out, []node.MapStatus{
		{Name: "quota", NoticeDelay: 0.01, PointerDelay: 13, Lateness: 12},
		{Name: "rules", NoticeDelay: 0.01, PointerDelay: 1},
	}, palette(false))
	lines := strings.Split(out.String(), "\n")
	if !strings.HasSuffix(lines[1], "(scans or counts are 12s late)") || strings.Contains(lines[2], "late") {
		t.Errorf("got:\n%s", &out)
	}
}
