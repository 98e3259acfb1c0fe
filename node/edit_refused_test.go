package node

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

func TestRefusedListRenews(t *testing.T) {
	for name, test := range map[string]struct {
		file   func() io.Reader
		dryRun bool
		left   int
	}{
		"too long":   {func() io.Reader { return io.MultiReader(keyList(100, 120), keyList(1, 8)) }, false, 8},
		"turnover":   {func() io.Reader { return keyList(4, 12) }, false, 5},
		"a bad line": {func() io.Reader { return io.MultiReader(keyList(1, 2), strings.NewReader("x\n"), keyList(3, 9)) }, false, 8},
		"a dry run":  {func() io.Reader { return keyList(1, 20) }, true, 0},
	} {
		editPair(t, name, mapwatch.Shape{MaxEntries: 10}, MapOptions{Expire: time.Minute}, func(t *testing.T, a, b *rigNode) {
			o := LoadOptions{Value: "0x" + strings.Repeat("01", a.m.Shape().ValueBytes)}
			wrote(t, "added=8")(a.Load(t.Context(), "flows", keyList(1, 8), o))
			pass(50 * time.Second)
			o.DryRun = test.dryRun
			if _, err := a.Load(t.Context(), "flows", test.file(), o); !errors.Is(err, ErrInput) {
				t.Fatalf("the load is not refused: %v", err)
			}
			if a.state(t).LoadRefused.IsZero() != test.dryRun {
				t.Errorf("the status has a refusal at %s", a.state(t).LoadRefused)
			}
			wantLenAfter(t, 45*time.Second, test.left, a, b)
			o.DryRun = false
			if wrote(t, "added=1")(a.Load(t.Context(), "flows", keyList(50, 50), o)); !a.state(t).LoadRefused.IsZero() {
				t.Error("the status keeps the refusal after a good load")
			}
		})
	}
}
