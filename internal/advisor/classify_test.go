package advisor

import (
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

func TestMapWithInodeKeysIsNotSharedEvenIfChosen(t *testing.T) {
	const pin = "/sys/fs/bpf/lsm/files"
	kernel := fake.NewKernel(nil)
	m := kernel.AddMap(mapwatch.Shape{Target: pin})
	number := layout.Layout{Kind: layout.Int, Bytes: 8}
	m.SetLayouts(layout.Layout{Kind: layout.Struct, Bytes: 8, Fields: []layout.Field{{Name: "inode", Layout: number}}}, number)
	m.SetUses(code.Use{Member: code.Member{Key: true, Bytes: 8}, Does: code.StoresUnknown})
	want := sample.HostKey{Name: "key.inode"}.Evidence()

	all, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/sys/fs/bpf/lsm/"}, "", time.Millisecond)
	if err != nil || all[0].Shared || all[0].Why != want {
		t.Errorf("in its directory: %+v, %v", all, err)
	}
	p, _, _, err := SuggestOne(t.Context(), kernel, hosttest.View(), pin, "", time.Millisecond)
	questions := strings.Join(p.Questions, "\n")
	if err != nil || p.Shared || !strings.Contains(questions, want) || strings.Contains(questions, "same") {
		t.Errorf("by itself: %+v, %v", p, err)
	}
}

// TestProposedNameIsTheDefault checks that hosts share a map whether suggest or --map has named it.
func TestProposedNameIsTheDefault(t *testing.T) {
	for target, want := range map[string]string{"dev:eth0/sixteen_bytes_on": "sixteen_bytes_o", "dev:eth0/sixteen_bytes_o": "sixteen_bytes_o", "name:sixteen_bytes_on": "sixteen_bytes_on"} {
		proposed := newCandidate(&observation{target: target, shape: mapwatch.Shape{Name: "sixteen_bytes_o"}})
		if c, err := option.ParseMap(target); err != nil || c.Name != want || proposed.Name != want {
			t.Errorf("%s: --map names it %s (%v), and suggest %s; want %s", target, c.Name, err, proposed.Name, want)
		}
	}
}
