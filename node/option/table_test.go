package option

import (
	"strings"
	"testing"
	"time"
)

// TestSeveralValues checks that commas separate the values of a repeatable option, as in the
// configuration file.
func TestSeveralValues(t *testing.T) {
	m, err := ParseMap("/sys/fs/bpf/lb/*,members=lb-1, lb-2,exclude=*_stats,*_tmp,evict=delete")
	if err != nil || m.Members != "lb-1\nlb-2" || m.Exclude != "*_stats\n*_tmp" || m.Evict != EvictDelete {
		t.Errorf("%+v, %v", m.MapOptions, err)
	}
	if _, err := ParseMap("/sys/fs/bpf/a,/sys/fs/bpf/b"); err == nil || !strings.Contains(err.Error(), "a comma separates options") {
		t.Errorf("two paths in one text: %v", err)
	}
}

// TestOptionsText checks that ParseMap reads what Text returns.
func TestOptionsText(t *testing.T) {
	o := MapOptions{Direction: DirectionReceive, Refresh: 20 * time.Second, Expire: 5 * time.Minute}
	again, err := ParseMap("flows=/sys/fs/bpf/flows," + o.Text())
	if err != nil || again.Text() != o.Text() || again.Expire != o.Expire {
		t.Errorf("%s: %+v, %v", o.Text(), again, err)
	}
}

// TestGetOption checks that Set takes what Get returns, and that Get omits defaults.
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
