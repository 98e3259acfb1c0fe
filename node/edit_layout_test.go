package node_test

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// wideStruct returns a struct whose members have 8 bytes each.
func wideStruct(names ...string) layout.Layout {
	l := layout.Layout{Kind: layout.Struct, Bytes: 8 * len(names)}
	for i, name := range names {
		l.Fields = append(l.Fields, layout.Field{Name: name, Offset: 64 * i, Layout: layout.Layout{Kind: layout.Int, Bytes: 8}})
	}
	return l
}

// TestLoadIntoAnotherLayout checks that a dump keeps its times and interfaces when it is loaded into
// a struct with more members and another order, on a host with another uptime and other indexes.
func TestLoadIntoAnotherLayout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := nodetest.New(t, 1, nodetest.LAN)
		add := func(uptime time.Duration, index int, value layout.Layout) *nodetest.FieldHost {
			c, kernel, m := r.Prepare(len(r.Members), mapwatch.Shape{KeyBytes: 4, ValueBytes: value.Bytes})
			m.SetLayouts(layout.Layout{Kind: layout.Int, Bytes: 4}, value)
			h := nodetest.NewFieldHost(&c, uptime, map[string]int{"wan0": index})
			c.Maps[0].Fields = "value.seen: time\nvalue.out: interface"
			h.Member = r.Start(c, kernel, m)
			return h
		}
		a, b := add(100*time.Hour, 3, wideStruct("id", "seen", "out")), add(time.Hour, 9, wideStruct("out", "flags", "id", "seen"))
		nodetest.Pass(30 * time.Second)
		wrote(t, "added=1")(a.Put(t.Context(), "flows", "7", fmt.Sprintf("id=42,seen=%d,out=3", int64(a.Uptime()))))
		dump := jsonDump(t, a.Member)
		nodetest.Pass(10 * time.Second)
		wrote(t, "added=1")(b.Load(t.Context(), "flows", strings.NewReader(dump), node.LoadOptions{}))
		want, _ := binary.Append(nil, binary.NativeEndian, []uint64{9, 0, 42, uint64(b.Uptime() - 10*time.Second)})
		if got, _ := b.Map.Get(binary.NativeEndian.AppendUint32(nil, 7)); string(got) != string(want) {
			t.Errorf("the kernel map has %x, want %x", got, want)
		}
		edited := strings.NewReplacer(`"value":"2a`, `"value":"2b`, "id: 42", "id: 43").Replace(dump)
		wrote(t, "contradicts shared_key or shared_value")(a.Load(t.Context(), "flows", strings.NewReader(edited), node.LoadOptions{}))
	})
}

// wantLayoutWarning makes each kind of write, and checks which members its warning names. With
// others empty, it wants no warning.
func wantLayoutWarning(t *testing.T, n *nodetest.Member, others string) {
	t.Helper()
	want := ""
	if others != "" {
		want = finding.LayoutWarning("flows", []string{others}, false)
	}
	check := func(r node.WriteReport, err error) {
		t.Helper()
		if err != nil || r.Warnings != want || r.Keys != 1 {
			t.Errorf("%s: got %+v, %v; want one key and the warning %q", n.Name, r, err, want)
		}
	}
	check(n.Put(t.Context(), "flows", "0x07000000", "0"))
	check(n.Delete(t.Context(), "flows", "0x07000000"))
	for _, dryRun := range []bool{true, false} {
		check(n.Load(t.Context(), "flows", strings.NewReader("0x08000000\n"), node.LoadOptions{Value: "0", DryRun: dryRun}))
	}
}

// TestWritesWarnOfAnotherLayout follows a roll-out in which each host is down for a while.
func TestWritesWarnOfAnotherLayout(t *testing.T) {
	for _, kill := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := nodetest.New(t, 1, nodetest.LAN)
			grown := mapwatch.Shape{KeyBytes: 4, ValueBytes: 8}
			start := func(i int) *nodetest.Host {
				h := r.HostOf(r.Prepare(i, mapwatch.Shape{KeyBytes: 4, ValueBytes: 4}))
				h.Up()
				return h
			}
			first, last := start(0), start(1)
			nodetest.Pass(30 * time.Second)
			wantLayoutWarning(t, last.Member, "")

			first.Member.ReplaceMap(grown)
			nodetest.Pass(30 * time.Second)
			wantLayoutWarning(t, first.Member, last.Config.Node)
			wantLayoutWarning(t, last.Member, first.Config.Node)

			// A write on the old side is lost, too, while the only host of the new side reboots.
			first.Down(kill)
			nodetest.Pass(time.Minute)
			wantLayoutWarning(t, last.Member, first.Config.Node)
			first.Up()
			nodetest.Pass(time.Minute)

			// The last host gets the new side's writes when it returns with the new layout.
			last.Down(kill)
			nodetest.Pass(time.Minute)
			wantLayoutWarning(t, first.Member, "")
			last.Member.ReplaceMap(grown)
			last.Up()
			nodetest.Pass(time.Minute)
			wantLayoutWarning(t, first.Member, "")
			wantLayoutWarning(t, last.Member, "")
		})
	}
}

// sharedLog collects the log of a Node for a test that runs beside it.
type sharedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *sharedLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *sharedLog) count(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), text)
}

// TestAnotherLayoutNamesLoad checks the warning for a layout that changes while the agent runs, and
// for one that changes while it is stopped.
func TestAnotherLayoutNamesLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, log := nodetest.New(t, 1, nodetest.LAN), new(sharedLog)
		h := r.PrepareHost(0)
		h.Config.Maps[0].Convert = "off"
		h.Config.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		want := func(warnings int) {
			t.Helper()
			nodetest.Pass(30 * time.Second)
			if got := log.count("'mapgossip load flows FILE'"); got != warnings {
				t.Fatalf("%d warnings name load, want %d", got, warnings)
			}
			if warnings > 0 {
				wantFinding(t, h.Member, status.CodeEntriesDropped, "has another layout")
			}
		}
		h.Up()
		want(0)
		h.Member.ReplaceMap(mapwatch.Shape{})
		want(0)
		h.Member.ReplaceMap(mapwatch.Shape{ValueBytes: 16})
		want(1)
		h.Down(true)
		h.Member.ReplaceMap(mapwatch.Shape{ValueBytes: 24})
		h.Up()
		want(2)
		line := `{"key":"0000000000000001","value":"` + strings.Repeat("00", 24) + `"}`
		if _, err := h.Load(t.Context(), "flows", strings.NewReader(line), node.LoadOptions{}); err != nil {
			t.Fatal(err)
		}
		wantFinding(t, h.Member, status.CodeEntriesDropped, "")
	})
}
