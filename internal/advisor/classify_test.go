package advisor

import (
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/host/hosttest"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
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
