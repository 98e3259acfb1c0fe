package main

import (
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

func TestInitialBytesNeedNoRepair(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		e := node.Entry{Node: "lb-1", Deleted: deleted, Kernel: &status.KernelValue{Present: deleted, Alike: true}}
		if word := kernelWord(e, false); !strings.HasPrefix(word, "the same") {
			t.Errorf("deleted %v: %s", deleted, word)
		}
	}
}
