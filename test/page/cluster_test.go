package page

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/mapgossip/mapgossip/mapwatch"
	kernel "github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

func phone() screen { return screen{"phone-390", 390, 844, "light"} }

func addrOf(i int) string { return fmt.Sprintf("10.0.0.%d:7946", i) }

// runNode runs the Node lb-i, which joins lb-1. stop ends it in order.
func runNode(t *testing.T, network *simnet.Network, i int, host *kernel.Kernel, m node.MapConfig, changes ...func(*node.Config)) (n *node.Node, stop func()) {
	t.Helper()
	transport, err := network.Listen(addrOf(i))
	if err != nil {
		t.Fatal(err)
	}
	config := node.DefaultConfig()
	config.Node, config.Bind = fmt.Sprintf("lb-%d", i), netip.MustParseAddrPort(addrOf(i))
	config.Kernel, config.Transport = host, transport
	config.Maps, config.Logger = []node.MapConfig{m}, slog.New(slog.DiscardHandler)
	if i > 1 {
		config.Join = []string{addrOf(1)}
	}
	for _, change := range changes {
		change(&config)
	}
	n, err = node.New(config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		host.Close()
	})
	t.Cleanup(stop)
	return n, stop
}

// pageCluster has real Nodes with fake kernels. Each replicates the map bans. Index 0 is lb-1.
type pageCluster struct {
	t       *testing.T
	network *simnet.Network
	maps    []*kernel.Map
	stops   []func()
	handler http.Handler // handler is the API of lb-1.
	origin  string
	hangUp  func() // hangUp ends the server at origin.
}

// bans is the shape of a list of IPv4 addresses.
func bans() mapwatch.Shape { return mapwatch.Shape{KeyBytes: 4, ValueBytes: 4, MaxEntries: 100} }

// newPageCluster starts a member for each shape, with that option key.
func newPageCluster(t *testing.T, key string, shapes ...mapwatch.Shape) *pageCluster {
	t.Helper()
	c := &pageCluster{t: t, network: simnet.New(1, simnet.Link{})}
	for i, shape := range shapes {
		host := kernel.NewKernel(nil)
		shape.Target = "/sys/fs/bpf/bans"
		c.maps = append(c.maps, host.AddMap(shape))
		m := node.MapConfig{Name: "bans", Target: shape.Target}
		m.Key = key
		n, stop := runNode(t, c.network, i+1, host, m)
		c.stops = append(c.stops, stop)
		if i == 0 {
			c.handler = handlerOf(n, time.Now)
		}
	}
	c.origin, c.hangUp = serveHandler(t, c.handler, "127.0.0.1:0")
	return c
}

// serveAgain undoes hangUp.
func (c *pageCluster) serveAgain() {
	_, c.hangUp = serveHandler(c.t, c.handler, strings.TrimPrefix(c.origin, "http://"))
}

// ban writes the address 192.0.2.last on lb-1. The value has one byte four times.
func (c *pageCluster) ban(last, value byte) {
	c.t.Helper()
	if err := c.maps[0].Write([]byte{192, 0, 2, last}, slices.Repeat([]byte{value}, 4), 0); err != nil {
		c.t.Fatal(err)
	}
}

// open opens a view once lb-1 knows all members.
func (c *pageCluster) open(s screen, fragment string) *tab {
	c.t.Helper()
	p := openTab(c.t, chromium(c.t), s, c.origin+"/?every=0.2")
	p.rows("#members tbody tr", len(c.maps))
	p.says("#maps", "bans")
	p.goTo(fragment)
	return p
}

func (p *tab) goTo(fragment string) {
	p.t.Helper()
	eval[string](p, fmt.Sprintf(`location.hash = %s`, oneLine(fragment)))
}

// saysNot fails the test if the visible text has one of the texts.
func (p *tab) saysNot(texts ...string) {
	p.t.Helper()
	shown := eval[string](p, `document.body.innerText`)
	for _, text := range texts {
		if strings.Contains(shown, text) {
			p.t.Errorf("the page says %q:\n%s", text, shown)
		}
	}
}

// matrixIs waits for the cells of the matrix, with | between cells and ; between rows.
func (p *tab) matrixIs(want string) {
	p.t.Helper()
	p.until(fmt.Sprintf(`[...document.querySelectorAll('#matrix tbody tr')].map(r => [...r.querySelectorAll('td')].map(e => e.textContent).join('|')).join(';') === %s`, oneLine(want)))
}

// TestPageKeepsKeyCurrent: an open key follows a change, a delete and the death of a member.
func TestPageKeepsKeyCurrent(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans(), bans(), bans())
	c.ban(7, 1)
	p := c.open(screens()[0], "#map=bans&key=192.0.2.7")
	p.says("#story-verdict", "All 3 members have the same")
	p.says("#story-age", "Asked at ")
	eval[string](p, `document.querySelector('#key').value = 'half typed'`)
	c.ban(7, 2)
	p.says("#story td", "02020202")
	if err := c.maps[0].Remove([]byte{192, 0, 2, 7}, 0); err != nil {
		t.Fatal(err)
	}
	p.until(`!document.querySelector('#story').textContent.includes('02020202')`)
	c.network.Kill(addrOf(3))
	p.says("#story-verdict", "lb-3 is down.")
	p.saysNot("All 3 members have")
	p.until(`document.querySelector('#key').value === 'half typed'`)
	p.shoot("key-of-dead")
}

// TestPageOfFullMap: a key and the matrix say that a full kernel map lacks an entry, also on a phone.
func TestPageOfFullMap(t *testing.T) {
	small := bans()
	small.MaxEntries = 1
	c := newPageCluster(t, "ipv4", bans(), bans(), small)
	c.ban(1, 1)
	p := c.open(phone(), "#map=bans&key=192.0.2.1")
	p.says("#story-verdict", "All 3 members have the same")
	c.ban(2, 1)
	p.goTo("#map=bans&key=192.0.2.2")
	p.says("#story-verdict", "The entry is not in the kernel map of lb-3.")
	p.says("#story-verdict", "The version is equal on 3 members")
	p.says("#story td.bad", "newest, not in kernel")
	p.saysNot("have the same")
	p.until(`document.querySelector('#story td.bad').getBoundingClientRect().right <= innerWidth`)
	p.fits()
	p.shoot("full-key")
	p.goTo("#map=bans")
	p.matrixIs("·|= equal|≠ in kernel;= equal|·|≠ in kernel;≠ in kernel|≠ in kernel|·")
	p.goTo("#")
	p.matrixIs("·|= equal|≠ bans;= equal|·|≠ bans;≠ bans|≠ bans|·")
	p.shoot("full")
}

// TestPageOfOtherLayout: the view of a member with another value size has both sizes, and a step to take.
func TestPageOfOtherLayout(t *testing.T) {
	wide := bans()
	wide.ValueBytes = 8
	c := newPageCluster(t, "ipv4", bans(), bans(), wide)
	p := c.open(phone(), "#")
	p.says("#maps td", "lb-3 has another layout")
	p.saysNot("lacks", "new release")
	p.follow("#members a", "lb-3")
	p.says("#member-why", "lb-3 has another layout of map bans (hash, key 4 bytes, value 8 bytes)")
	p.says("#member-todo", "value 4 bytes; lb-1, lb-2")
	p.says("#member-todo", "give the map the same definition")
	p.says("#member-maps td", "another layout")
	p.says("#member-maps-note", "lb-3 answered at ")
	p.saysNot("lacks", "new release")
	p.fits()
	p.shoot("layout-member")
	p.goTo("#map=bans")
	p.matrixIs("·|= equal|≠ layout;= equal|·|≠ layout;≠ layout|≠ layout|·")
}

// TestPageRecoversViews: a map and a key that are opened while the agent is away appear when it is back.
func TestPageRecoversViews(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	c.ban(7, 1)
	p := c.open(screens()[0], "#")
	p.says("#maps td", "1 of 100")
	c.hangUp()
	p.follow("#maps a", "bans")
	p.says("#found.bad", "no connection")
	eval[string](p, `document.querySelector('#q').value = 'half typed'`)
	c.serveAgain()
	p.says("#found", "1 entry.")
	p.until(`document.querySelector('#q').value === 'half typed'`)
	c.hangUp()
	p.follow("#entries a", "192.0.2.7")
	p.says("#story-verdict", "no connection")
	c.serveAgain()
	p.says("#story td", "the same value")
}

// TestPageDatesList: a list says when it was read, and that the map has changed since.
func TestPageDatesList(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	c.ban(1, 1)
	p := c.open(phone(), "#")
	p.says("#maps td", "1 of 100")
	p.follow("#maps a", "bans")
	p.says("#found-age:not(.worry)", "Read at ")
	c.ban(2, 1)
	p.says("#found-age.worry", "may be outdated")
	p.shoot("outdated")
	p.do(chromedp.Click(chromedp.CSS("#search")))
	p.says("#found", "2 entries.")
	p.says("#found-age:not(.worry)", "Read at ")
}

// TestPageOfStoppedMember: the legend has the two words that the page uses for a stopped member.
func TestPageOfStoppedMember(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans(), bans())
	p := c.open(screens()[0], "#")
	p.says("#headline", "Both members are in sync")
	c.stops[1]()
	p.says("#members td", "down")
	p.matrixIs("·|down;down|down")
	p.says("#members", "lb-2downno")
	p.follow("#members a", "lb-1")
	p.says("#exchanges tr", "lb-2downno")

	a := wellFake()
	a.status.Members = append(a.status.Members, node.Member{Node: "lb-3", State: "left", Zone: "east"})
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p.do(chromedp.Navigate(origin))
	p.says("#zone-list .tile.left", "lb-3")
	p.says("#zones figcaption", "left: stopped or removed")
	p.says("#zones figcaption", "down: failed, or stopped as this member's last partner")
	p.until(`document.querySelector('#members thead').innerHTML.includes('Left: it was stopped')`)
	p.shoot("stopped")
}

// TestPageReturnsToPlace: a clicked address stays an address, and Back leads to its row.
func TestPageReturnsToPlace(t *testing.T) {
	for _, s := range []screen{screens()[0], phone()} {
		c := newPageCluster(t, "ipv4", bans())
		for last := range byte(100) {
			c.ban(last, last)
		}
		p := c.open(s, "#")
		p.says("#maps td", "100 of 100")
		p.follow("#maps a", "bans")
		p.follow("#next", "Next")
		p.says("#found", "51 to 100 of")
		const row = `[...document.querySelectorAll('#entries a')].find(a => a.textContent === '192.0.2.90')`
		top := eval[int](p, fmt.Sprintf(`(a => (a.scrollIntoView({block: 'center'}), Math.round(a.getBoundingClientRect().top)))(%s)`, row))
		p.follow("#entries a", "192.0.2.90")
		p.says("#story td", "5a5a5a5a")
		p.until(`document.querySelector('#key').value === '192.0.2.90' && location.hash.endsWith('&key=192.0.2.90') && scrollY === 0`)
		eval[bool](p, `history.back() ?? true`)
		p.says("#found", "51 to 100 of")
		p.until(fmt.Sprintf(`(a => Math.abs(a.getBoundingClientRect().top - %d) <= 1 && a === document.activeElement)(%s)`, top, row))
		p.submit("#q", "value=7.7.7.7")
		p.says("#found", "1 match.")
		p.submit("#q", "value=134744072") // This is 0x08080808.
		p.says("#entries tbody tr:only-child", "192.0.2.8")
	}
}

// TestPageOfPrefix: the link of a key in an LPM trie has the prefix.
func TestPageOfPrefix(t *testing.T) {
	c := newPageCluster(t, "prefix", mapwatch.Shape{Type: mapwatch.TypeLPMTrie, KeyBytes: 8, ValueBytes: 1, MaxEntries: 8})
	if err := c.maps[0].Write(append(binary.NativeEndian.AppendUint32(nil, 24), 192, 0, 2, 0), []byte{1}, 0); err != nil {
		t.Fatal(err)
	}
	p := c.open(screens()[0], "#")
	p.says("#maps td", "1 of 8")
	p.follow("#maps a", "bans")
	p.follow("#entries a", "192.0.2.0/24")
	p.says("#story td", "the same value")
	p.until(`new URLSearchParams(location.hash).get('key') === '192.0.2.0/24'`)
}

// TestPageOfTextKey: markup in a key of a map with key=text stays text.
func TestPageOfTextKey(t *testing.T) {
	const name = "<b>x</b>"
	c := newPageCluster(t, "text", mapwatch.Shape{KeyBytes: len(name), ValueBytes: 1, MaxEntries: 8})
	if err := c.maps[0].Write([]byte(name), []byte{1}, 0); err != nil {
		t.Fatal(err)
	}
	p := c.open(screens()[0], "#")
	p.says("#maps td", "1 of 8")
	p.follow("#maps a", "bans")
	p.follow("#entries a", name)
	p.says("#story-title", "Key "+name)
	p.until(fmt.Sprintf(`document.querySelector('#key').value === %s`, oneLine(name)))
	p.rows("#entries b, #story-title b", 0)
}

// TestPageAgesWithoutAgent: the last answer about a key stays, and its age goes on counting.
func TestPageAgesWithoutAgent(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	c.ban(7, 1)
	p := c.open(screens()[0], "#map=bans&key=192.0.2.7")
	p.says("#story td", "the same value")
	c.hangUp()
	p.says("#away", "no connection")
	// The first age that is shown may be the last one from before the end.
	for range 2 {
		age := p.text("#story-age")[0]
		p.until(fmt.Sprintf(`(text => text.includes(' ago') && text !== %s)(document.querySelector('#story-age').textContent)`, oneLine(age)))
	}
	p.says("#story td", " ago")
	p.shoot("key-without-agent")
}

// TestPageOfKeyWithoutMap: members that have no such map, or another layout of it, are not taken
// for silent members or for members that have missed the key.
func TestPageOfKeyWithoutMap(t *testing.T) {
	wide := bans()
	wide.ValueBytes = 8
	c := newPageCluster(t, "ipv4", bans(), bans(), wide)
	host, other := kernel.NewKernel(nil), bans()
	other.Target = "/sys/fs/bpf/other"
	host.AddMap(other)
	runNode(t, c.network, 4, host, node.MapConfig{Name: "other", Target: other.Target})
	runNode(t, c.network, 5, kernel.NewKernel(nil), node.MapConfig{Name: "bans", Target: "/sys/fs/bpf/bans"}) // Its pin is missing.
	c.ban(7, 1)
	p := openTab(t, chromium(t), phone(), c.origin+"/?every=0.2#map=bans&key=192.0.2.7")
	p.says("#story-verdict", "lb-1, lb-2 have it.")
	p.says("#story-verdict", "lb-3 has another layout of the map.")
	p.says("#story-verdict", "lb-4, lb-5 have no such map.")
	p.saysNot("No answer", "has nothing")
	p.fits()
	p.shoot("key-without-map")
}

// TestPageTrustsNewList: a list is not outdated by a change that it shows.
func TestPageTrustsNewList(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	p := c.open(screens()[0], "#map=bans")
	p.says("#found", "The map has no entries.")
	// The search begins before the page gets a status that has the change.
	eval[bool](p, `fetch('/v1/maps/bans/put?key=192.0.2.1&value=0x01010101', {method: 'POST'}).then(() => document.querySelector('#search').click() ?? true)`)
	p.says("#found", "1 entry.")
	p.says("#maps td", "1 of 100")
	p.saysNot("may be outdated")
}

// TestPageRefreshesInPlace: an outdated page of a list is read again, with the same position and focus.
func TestPageRefreshesInPlace(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	for last := range byte(99) {
		c.ban(last, 1)
	}
	p := c.open(phone(), "#")
	p.says("#maps td", "99 of 100")
	p.follow("#maps a", "bans")
	p.follow("#next", "Next")
	p.says("#found", "51 to 99 of 99")
	c.put(99)
	p.says("#found-age", "may be outdated")
	p.says("#refresh", "Refresh")
	p.press("#refresh")
	p.says("#found", "51 to 100 of 100")
	p.says("#found-age:not(.worry)", "Read at ")
	p.until(`document.activeElement.id === 'refresh'`)
}

// press gives an element the focus, and presses Enter.
func (p *tab) press(selector string) {
	p.t.Helper()
	eval[bool](p, fmt.Sprintf(`document.querySelector(%s).focus() ?? true`, oneLine(selector)))
	p.do(chromedp.KeyEvent("\r"))
}

// post sends a command to an agent.
func post(t *testing.T, address, body string) {
	t.Helper()
	answer, err := http.Post(address, "application/octet-stream", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		t.Fatalf("POST %s: %s %s %v", address, answer.Status, text, err)
	}
}

// put writes the address 192.0.2.last on lb-1, as 'mapgossip put' does.
func (c *pageCluster) put(last byte) {
	c.t.Helper()
	post(c.t, fmt.Sprintf("%s/v1/maps/bans/put?key=192.0.2.%d&value=0x01010101", c.origin, last), "")
}

// TestPagePager: the pager follows the rows, is large enough for a finger, and keeps the focus on the last page.
func TestPagePager(t *testing.T) {
	large := bans()
	large.MaxEntries = 200
	c := newPageCluster(t, "ipv4", large)
	for last := range byte(140) {
		c.ban(last, 1)
	}
	for _, s := range []screen{screens()[0], screens()[2]} {
		p := c.open(s, "#")
		p.says("#maps td", "140 of 200")
		p.follow("#maps a", "bans")
		p.says("#found", "1 to 50 of")
		eval[bool](p, `(document.querySelector('#entries tr:last-child a').scrollIntoView(), true)`)
		p.press("#next")
		p.says("#found", "51 to 100 of")
		p.do(chromedp.KeyEvent("\r"))
		p.says("#found", "101 to 140 of")
		const isInSight = `(r => r.top >= 0 && r.bottom <= innerHeight + 1)(document.querySelector('%s').getBoundingClientRect())`
		for why, expression := range map[string]string{
			"the focus stays":            `document.activeElement.id === 'next'`,
			"the focus is in sight":      fmt.Sprintf(isInSight, "#next"),
			"the first row is in sight":  fmt.Sprintf(isInSight, "#entries tbody tr"),
			"the pager follows the rows": `Boolean(document.querySelector('#entries').compareDocumentPosition(document.querySelector('#pager')) & Node.DOCUMENT_POSITION_FOLLOWING)`,
			"a finger hits each link":    `[...document.querySelectorAll('#pager a')].every(a => a.offsetWidth >= 44 && a.offsetHeight >= 44)`,
		} {
			if !eval[bool](p, expression) {
				t.Errorf("%s: not so: %s", s.name, why)
			}
		}
		p.fits()
		p.shoot("pager")
	}
}
