package page

import (
	"context"
	"encoding/binary"
	"log/slog"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/mapwatch"
	kernel "github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// flowsNode runs a real Node, lb-1, whose map flows has that many entries. Entry i has the address
// 10.0.0.0 plus i, the port 443 or, for every thousandth, 53, and the value i.
func flowsNode(t *testing.T, entries int) *node.Node {
	t.Helper()
	host := kernel.NewKernel(nil)
	m := host.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/flows", KeyBytes: 6, ValueBytes: 4, MaxEntries: 2 * entries})
	word, port := layout.Layout{Kind: layout.Int, Type: "__u32", Bytes: 4}, layout.Layout{Kind: layout.Int, Type: "__be16", Bytes: 2, Reversed: true}
	m.SetLayouts(layout.Layout{Kind: layout.Struct, Bytes: 6, Fields: []layout.Field{{Name: "saddr", Layout: word}, {Name: "dport", Offset: 32, Layout: port}}},
		layout.Layout{Kind: layout.Struct, Bytes: 4, Fields: []layout.Field{{Name: "mark", Layout: word}}})
	for i := range uint32(entries) {
		dport := uint16(443)
		if i%1000 == 0 {
			dport = 53
		}
		key := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint32(nil, 10<<24+i), dport)
		if err := m.Write(key, binary.NativeEndian.AppendUint32(nil, i), 0); err != nil {
			t.Fatal(err)
		}
	}
	n, _ := runNode(t, simnet.New(1, simnet.Link{}), 1, host, node.MapConfig{Name: "flows", Target: "/sys/fs/bpf/flows"})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if maps, _ := n.Maps(ctx); len(maps) == 1 && maps[0].Entries == entries {
			return n
		}
	}
	t.Fatalf("the Node has not read %d entries", entries)
	return nil
}

// TestPageOfMillionEntries: a person pages through and searches a million entries, and the browser
// gets only what it shows.
func TestPageOfMillionEntries(t *testing.T) {
	a := wellFake()
	a.status.Maps[0].Entries, a.status.Maps[0].MaxEntries = 1_000_000, 2_000_000
	a.maps = handlerOf(flowsNode(t, 1_000_000), fake.Now)
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	browser := chromium(t)
	p := openTab(t, browser, screens()[0], origin)
	shows := func(p *tab, summary, first string) {
		t.Helper()
		p.says("#found", summary)
		p.says("#entries tbody tr:first-child th", first)
	}
	p.follow("#maps a", "flows")
	shows(p, "1 to 50 of 1,000,000 entries.", "{saddr: 10.0.0.0, dport: 53}")
	p.says("#fields", "Fields of the key: saddr, dport. Fields of the value: mark.")
	p.says("#entries tr", "{mark: 7}lb-1found ")
	p.follow("#next", "Next")
	shows(p, "51 to 100 of", "10.0.0.50,")
	p.shoot("million")
	p.follow("#last", "Last")
	shows(p, "999,951 to 1,000,000 of", "10.15.66.14,")
	p.follow("#previous", "Previous")
	shows(p, "999,901 to 999,950 of", "10.15.65.220,")
	p.submit("#q", "10.3.4.0/24")
	shows(p, "1 to 50 of 256 matches.", "10.3.4.0,")
	p.submit("#q", "mark=999999")
	shows(p, "1 match.", "10.15.66.63,")
	p.submit("#q", "192.0.2.1")
	p.says("#found", "No entry matches.")
	p.submit("#q", "port=53")
	p.says("#found.bad", "saddr, dport")
	p.submit("#q", "dport=53")
	p.follow("#next", "Next")
	shows(p, "51 to 100 of 1,000 matches.", "10.0.195.80,")

	shared := openTab(t, browser, screens()[3], eval[string](p, `location.href`))
	shows(shared, "51 to 100 of 1,000 matches.", "10.0.195.80,")
	shared.fits()
	shared.shoot("million")
	shared.follow("#entries a", "{saddr: 10.0.195.80,")
	shared.says("#story-title", "Key {saddr: 10.0.195.80, dport: 53}")
	shared.says("#story td", "the same value")
	shared.follow("#trail-map", "flows")
	shows(shared, "51 to 100 of 1,000 matches.", "10.0.195.80,")
	shared.do(chromedp.SetValue(chromedp.CSS("#writer"), "lb-2"))
	eval[bool](shared, `document.querySelector('#writer').dispatchEvent(new Event('change'))`)
	shared.says("#found", "No entry matches.")

	const loaded = `performance.getEntriesByType('resource').filter(r => r.name.includes('/v1/maps/'))`
	if got := eval[int](p, loaded+`.reduce((n, r) => n + r.decodedBodySize, 0)`); got == 0 || got > 256<<10 {
		t.Errorf("the browser loaded %d bytes of the map", got)
	}
	t.Log("milliseconds of each request:", eval[[]int](p, loaded+`.map(r => Math.round(r.duration))`))
	p.quiet(origin, "400 (Bad Request)") // of the field that the map lacks
}

// TestPageForOperators: a visitor who is no operator sees the cluster, but no key and no value. Each
// view of entries says how to become an operator.
func TestPageForOperators(t *testing.T) {
	const remedy = "start the agent with --operator 47110"
	a := wellFake()
	s := api.NewServer(fake.Node{State: a.status}, nil, func() {}, api.Config{Operators: []string{"47110"}}, fake.Now, slog.New(slog.DiscardHandler))
	a.maps = calledBy(strangerUID, s).Handler
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/#map=flows")
	p.says("#entries", fake.Entry().ValueText)
	s.SetConfig(api.Config{})
	p.do(chromedp.Click(chromedp.CSS("#search")))
	p.says("#found", "Only operators may see keys and values: ")
	p.says("#found", remedy)
	p.rows("#entries tbody tr", 0)
	p.says("#maps", "2 of 2")
	p.do(chromedp.Click(chromedp.CSS("#follow")))
	p.says("#live-note", remedy)
	p.shoot("refused")
	eval[string](p, `location.hash = '#map=flows&key=01bb0600'`)
	p.says("#story-verdict", remedy)
	p.until(`document.querySelector('#history-part').hidden`)
	p.quiet(origin, "403 (Forbidden)")
}

// unfilledNode has maps that are not filled.
type unfilledNode struct{ *node.Node }

func (unfilledNode) Unfilled(context.Context, string) (string, error) { return "no seed answers", nil }

func TestPageOfUnfilledMap(t *testing.T) {
	a := wellFake()
	a.maps = handlerOf(unfilledNode{flowsNode(t, 3)}, fake.Now)
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	p.follow("#maps a", "flows")
	p.says("#found.bad", "map flows is not filled yet")
	p.says("#entries tbody tr:first-child th", "10.0.0.0")
}
