package main

import (
	"bytes"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/agent/config"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

// TestSuggestPaths: the agent reads back the paths and names that suggest prints.
func TestSuggestPaths(t *testing.T) {
	for _, dir := range []string{"nat #2", "site: east", "vrf-id:7", "vrf id:7", "a,b", `it's "x"`, "zürich", "a\u00a0b", "a\tb", strings.Repeat("long name ", 20)} {
		dir = "/sys/fs/bpf/" + dir
		want := node.MapConfig{Name: "null", Target: dir + "/flows", MapOptions: node.MapOptions{Types: dir + "/nat.o", Free: dir + "/ports=key[0:2]"}}
		var stdout bytes.Buffer
		printProposals(newCall("suggest", nil, &stdout, io.Discard), fake.NewKernel(nil), []advisor.Proposal{{Shared: true, MapConfig: want}})
		if f := config.ParseFile("suggested.yaml", stdout.Bytes()); len(f.Faults) > 0 || len(f.Maps) != 1 || f.Maps[0].MapConfig != want {
			t.Errorf("the agent reads %+v, faults %v:\n%s", f.Maps, f.Faults, &stdout)
		}
	}
}

// TestSuggestPinOrDirectory: any host may lift a ban, however the list was named.
func TestSuggestPinOrDirectory(t *testing.T) {
	for _, target := range []string{"/sys/fs/bpf/fw/", "/sys/fs/bpf/fw/blocklist"} {
		synctest.Test(t, func(t *testing.T) {
			kernel := fake.NewKernel(nil)
			m := kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/fw/blocklist", KeyBytes: 4, ValueBytes: 1})
			go func() {
				for i := range byte(8) {
					time.Sleep(time.Second)
					if err := m.Write([]byte{10, 0, 1, i}, []byte{1}, 0); err != nil {
						t.Error(err)
					}
				}
			}()
			var stdout bytes.Buffer
			c := newCall("suggest", nil, &stdout, io.Discard)
			if err := c.parse([]string{target}); err != nil {
				t.Fatal(err)
			}
			err := suggest(t.Context(), c, kernel, hosttest.View(), c.flags.Args())
			if f := config.ParseFile("suggested.yaml", stdout.Bytes()); err != nil || len(f.Maps) != 1 || f.Maps[0].MapOptions != (node.MapOptions{}) {
				t.Errorf("%s: %v:\n%s", target, err, &stdout)
			}
		})
	}
}
