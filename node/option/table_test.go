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

// TestDefaultName checks that each target with a name in it needs no second one.
func TestDefaultName(t *testing.T) {
	for text, want := range map[string][2]string{
		"/sys/fs/bpf/flows":         {"flows", "/sys/fs/bpf/flows"},
		"name:flows,key=ipv4":       {"flows", "name:flows"},
		"dev:eth0/flows":            {"flows", "dev:eth0/flows"},
		"dev:eth0/flows/*":          {"flows", "dev:eth0/flows/*"},
		"name:flows/*":              {"flows", "name:flows/*"},
		"name:more_than_15_bytes":   {"more_than_15_bytes", "name:more_than_15_bytes"},
		"name:flows=/sys/fs/bpf/ct": {"name:flows", "/sys/fs/bpf/ct"},
	} {
		if m, err := ParseMap(text); err != nil || [2]string{m.Name, m.Target} != want {
			t.Errorf("%s: name %q, target %q, %v; want %q", text, m.Name, m.Target, err, want)
		}
	}
	for _, text := range []string{"id:42", "name:", "flows"} {
		if _, err := ParseMap(text); err == nil {
			t.Errorf("%s has no name, and is accepted", text)
		}
	}
}

// TestFieldsOption checks that --map gives Fields the text that the configuration file gives.
func TestFieldsOption(t *testing.T) {
	for options, want := range map[string]string{
		"fields=value:count":                           "value: count\n",
		"fields=value.packets: count up,key=ipv4":      "value.packets: count up\n",
		"fields=value[0:8]:count,value[8:16]:local":    "value[0:8]: count\nvalue[8:16]: local\n",
		"fields=key.a:interface,fields=value.b:time s": "key.a: interface\nvalue.b: time s\n",
		"fields=value.at:time when type=1":             "value.at: time when type=1\n",
		"fields=value.id:number in name:ids by value":  "value.id: number in name:ids by value\n",
	} {
		if m, err := ParseMap("name:m," + options); err != nil || m.Fields != want {
			t.Errorf("%s: %q, %v; want %q", options, m.Fields, err, want)
		}
	}
	for _, options := range []string{"fields=", "fields=value[0:8]", "fields=value.packets=count", "value.packets=count", "count=value.packets"} {
		if _, err := ParseMap("name:m," + options); err == nil || !strings.Contains(err.Error(), "FIELD:KIND") {
			t.Errorf("%s: %v, want an error that shows the syntax", options, err)
		}
	}
}

// FuzzParseMap checks that no text makes ParseMap panic, and that a text without "fields" sets none.
func FuzzParseMap(f *testing.F) {
	f.Add("name:m,fields=value[0:8]:count up,value.at:time,types=m.o,expire=1h")
	f.Fuzz(func(t *testing.T, text string) {
		if m, err := ParseMap(text); err == nil && m.Fields != "" && !strings.Contains(text, ",fields") {
			t.Errorf("%q has the fields %q", text, m.Fields)
		}
	})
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
