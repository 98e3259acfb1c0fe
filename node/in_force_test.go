package node

import (
	"testing"
	"time"
)

// TestGetOption: what Get returns is what Set takes, and defaults are left out.
func TestGetOption(t *testing.T) {
	o := MapOptions{Direction: DirectionBoth, Deletes: DeletesNewest, PerCPU: PerCPUSame, Expire: 90 * time.Minute, Refresh: 10 * time.Second, Keeps: "a=key\nb=value"}
	for name, want := range map[string]string{
		"direction": "", "events": "", "deletes": "newest", "percpu": "same", "expire": "1h30m0s", "refresh": "10s", "keeps": "a=key\nb=value", "none": "",
	} {
		if got := o.Get(name); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}
