package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestCheckPattern: --check says which pins a pattern takes, which it leaves out, and why. That
// is no fault.
func TestCheckPattern(t *testing.T) {
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, filepath.Join(dir, "flows"), 8)
	pinMap(t, filepath.Join(dir, "rx_stats"), 8)
	if err := pinMap(t, filepath.Join(dir, "table"), 8).Freeze(); err != nil {
		t.Fatal(err)
	}
	bss := filepath.Join(dir, "lb_bss")
	pinSpec(t, bss, &ebpf.MapSpec{Name: "lb.bss", Type: ebpf.Array, KeySize: 4, ValueSize: 64, MaxEntries: 1})
	r := invoke(t, nil, "agent", "--check", "--node", "n", "--capture", "scan", "--bind", freePort(t), "--http=", "--map", dir+"/*,exclude=*_stats")
	if r.code != 0 || r.stderr != "" {
		t.Errorf("code %d, stderr:\n%s", r.code, r.stderr)
	}
	for _, want := range []string{
		dir + "/*: at present 1 map, and all later ones",
		dir + "/flows (hash",
		bss + ": it has the global variables of a program",
		dir + "/table: it is frozen",
		dir + "/rx_stats: the configuration excludes *_stats",
	} {
		if !strings.Contains(r.stdout, want) {
			t.Errorf("no line has %q:\n%s", want, r.stdout)
		}
	}
	r = invoke(t, nil, "agent", "--check", "--node", "n", "--capture", "scan", "--bind", freePort(t), "--http=", "--map", bss)
	if r.code != 0 || !strings.Contains(r.stdout, "has the global variables of a program, and one host's writes replace them") {
		t.Errorf("code %d:\n%s%s", r.code, r.stdout, r.stderr)
	}
}

// TestExcludeInFile: one pattern, or a list.
func TestExcludeInFile(t *testing.T) {
	for text, want := range map[string]string{`"*_stats"`: "*_stats", `["*_stats", debug]`: "*_stats\ndebug"} {
		o := parsed(t, nil, "--config", writeFile(t, "maps: [{target: /sys/fs/bpf/lb/*, exclude: "+text+"}]\n", 0o600))
		if got := o.Config.Maps[0].Exclude; got != want {
			t.Errorf("exclude: %s is %q, want %q", text, got, want)
		}
	}
	r := invoke(t, nil, "agent", "--config", writeFile(t, "maps:\n- target: /sys/fs/bpf/lb/*\n  exclude: ['[']\n", 0o600))
	if want := `:3: map *: exclude "[": a [ needs a ]`; r.code != 2 || !strings.Contains(r.stderr, want) {
		t.Errorf("code %d, stderr %q, want %q", r.code, r.stderr, want)
	}
}

// TestStatusLeftOut: status names the pins that patterns leave out, and stays green.
func TestStatusLeftOut(t *testing.T) {
	var b strings.Builder
	s := api.Status{InSync: true, Ready: true, Healthy: true}
	s.LeftOut = []status.LeftOut{{Pin: "/a", Why: "it is frozen"}, {Pin: "/b", Why: "no: it is a queue"}, {Pin: "/ct:pending", Why: "it is frozen"}}
	writeStatus(&b, s, nil, time.Now(), detail{}, false)
	if want := "left out  by patterns of --map\n          - /a, /ct:pending: it is frozen\n          - /b: no: it is a queue\n"; !strings.Contains(b.String(), want) {
		t.Errorf("want %q in:\n%s", want, b.String())
	}
}

// TestUnmatchedPattern: status and --check name a pattern that matches no map.
func TestUnmatchedPattern(t *testing.T) {
	pattern := need.BPFFS(t) + "/nta/*"
	want := "pattern " + pattern + " matches no map"
	var b strings.Builder
	writeStatus(&b, fake.Judged(api.Status{Ready: true, Unmatched: []string{pattern}}), nil, time.Now(), detail{}, false)
	if !strings.Contains(b.String(), "no: this member replicates no map\n          - "+want) {
		t.Errorf("status says:\n%s", b.String())
	}
	r := invoke(t, nil, "agent", "--check", "--node", "n", "--capture", "scan", "--bind", freePort(t), "--http=", "--map", pattern)
	if r.code != 0 || !strings.Contains(r.stdout, "warning: "+want) {
		t.Errorf("code %d:\n%s%s", r.code, r.stdout, r.stderr)
	}
}

// A reload can add DIR/* before the loader has created DIR, although the agent has dropped CAP_SYS_ADMIN.
func TestReloadAddsLaterDirectory(t *testing.T) {
	need.Long(t)
	t.Parallel()
	dir := need.BPFFS(t)
	pinMap(t, dir+"/flows", 8)
	text := "capture: scan\nmaps:\n  - target: " + dir + "/flows\n"
	file := writeFile(t, text, 0o600)
	a := startAgent(t, "a", "--config", file)
	a.WaitLog(t, "capabilities dropped")

	rewriteFile(t, file, text+"  - target: "+dir+"/later/*\n")
	a.hangUp(t, "reloaded")
	if log := a.Log.String(); strings.Contains(log, refused) {
		t.Fatalf("the reload was refused:\n%s", log)
	}
	if err := os.Mkdir(dir+"/later", 0o700); err != nil {
		t.Fatal(err)
	}
	pinMap(t, dir+"/later/acl", 8)
	a.wantStatus(t, "has the later map", func(s status.Status) bool { return s.Ready && len(s.Maps) == 2 && s.Maps[1].Error == "" })
}

// If PIN/* turns out to be a map of maps, the agent names the missing option, not a capability.
func TestLateOuterMapNamesTheOption(t *testing.T) {
	need.Long(t)
	t.Parallel()
	dir := need.BPFFS(t)
	a := startAgent(t, "a", "--capture", "scan", "--map", dir+"/tenants/*")
	a.WaitLog(t, "capabilities dropped")

	inner := &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 8}
	pinSpec(t, dir+"/tenants", &ebpf.MapSpec{
		Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 1, InnerMap: inner,
		Contents: []ebpf.MapKV{{Key: uint32(0), Value: pinSpec(t, dir+"/first", inner)}},
	})
	a.wantStatus(t, "names the option", func(s status.Status) bool {
		return !s.Ready && strings.Contains(strings.Join(s.Findings.Lines(), "\n"), option.InnerChoice)
	})
}
