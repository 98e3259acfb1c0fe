package advisor

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

func TestSuggestLeavesTheOptionInnerToTheUser(t *testing.T) {
	const outer = "/sys/fs/bpf/nat/tenants"
	kernel := fake.NewKernel(nil)
	kernel.SetInner(outer, kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/red"}), kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/blue"}))
	p, _, _, err := SuggestOne(t.Context(), outerPins{kernel}, hosttest.View(), outer, "", time.Millisecond)
	if err != nil {
		t.Fatal(err)
	}
	explains := func(question string) bool { return strings.Contains(question, option.InnerChoice) }
	if option.InnerFault(p.MapConfig) == nil || p.Withheld["inner"] != option.InnerSame || !slices.ContainsFunc(p.Questions, explains) {
		t.Errorf("%+v", p)
	}
}
