package page

import (
	"fmt"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	kernel "github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// pressFollow returns once the page follows the changes of its map.
func (p *tab) pressFollow() {
	p.t.Helper()
	p.says("#follow", "Follow")
	eval[bool](p, `document.querySelector('#follow').click() ?? true`)
	p.says("#live-note", "following")
}

// TestPageKeepsFollowedChanges: the rows outlast a visit of a key, and of the cluster.
func TestPageKeepsFollowedChanges(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	p := c.open(screens()[0], "#map=bans")
	p.pressFollow()
	c.put(1)
	p.follow("#live a", "192.0.2.1")
	p.says("#story td", "01010101")
	c.put(2)
	eval[bool](p, `history.back() ?? true`)
	p.says("#live a", "192.0.2.1")
	p.says("#live a", "192.0.2.2")
	p.follow("#trail a", "Cluster")
	eval[bool](p, `history.back() ?? true`)
	p.says("#live-note", "stopped: 2 changes")
	p.rows("#live tbody tr", 2)
}

// TestPageCountsFollowedChanges: the note tells the changes from the rows.
func TestPageCountsFollowedChanges(t *testing.T) {
	large := bans()
	large.MaxEntries = 1000
	c := newPageCluster(t, "ipv4", large)
	p := c.open(screens()[0], "#map=bans")
	p.pressFollow()
	c.put(1)
	p.rows("#live tbody tr", 1)
	var list strings.Builder
	for i := range 500 {
		fmt.Fprintf(&list, "198.18.%d.%d\n", i/250, i%250+1)
	}
	post(t, c.origin+"/v1/maps/bans/load?value=0x01010101", list.String())
	p.says("#live-note", "following: 501 changes, the newest 100 shown")
	p.rows("#live tbody tr", 100)
}

// TestPageNamesNoWriterOfCommand: no kernel hook sees a put or a load, and no scan finds them.
func TestPageNamesNoWriterOfCommand(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	p := c.open(screens()[0], "#map=bans")
	p.pressFollow()
	c.put(1)
	post(t, c.origin+"/v1/maps/bans/load?value=0x01010101", "192.0.2.2\n")
	p.rows("#live tbody tr", 2)
	if by := strings.Join(p.text("#live td:nth-child(5)"), ""); by != "" {
		t.Errorf("the column By says %q", by)
	}
}

// TestPageFollowsInManyTabs: a browser opens six HTTP/1.1 connections to a proxy. More tabs than
// that follow, each another map.
func TestPageFollowsInManyTabs(t *testing.T) {
	host := kernel.NewKernel(nil)
	var maps []node.MapConfig
	for i := range 7 {
		m := node.MapConfig{Name: fmt.Sprint("list", i), Target: fmt.Sprint("/sys/fs/bpf/list", i)}
		m.Key = "ipv4"
		host.AddMap(mapwatch.Shape{Target: m.Target, KeyBytes: 4, ValueBytes: 4, MaxEntries: 8})
		maps = append(maps, m)
	}
	n, _ := runNode(t, simnet.New(1, simnet.Link{}), 1, host, maps[0], func(c *node.Config) { c.Maps = maps })
	origin, _ := serveHandler(t, handlerOf(n, time.Now), "127.0.0.1:0")
	agent, err := url.Parse(origin)
	if err != nil {
		t.Fatal(err)
	}
	proxy, _ := serveHandler(t, httputil.NewSingleHostReverseProxy(agent), "127.0.0.1:0")
	browser := chromium(t)
	var tabs []*tab
	for _, m := range maps {
		p := openTab(t, browser, screens()[0], proxy+"/#map="+m.Name)
		p.says("#maps td", "0 of 8")
		p.pressFollow()
		tabs = append(tabs, p)
		// Without a free connection, this request waits as the page's own requests do.
		eval[bool](p, fmt.Sprintf(`fetch('/healthz', {signal: AbortSignal.timeout(%d)}).then(() => true)`, patience.Milliseconds()))
	}
	for i, p := range tabs {
		post(t, fmt.Sprintf("%s/v1/maps/list%d/put?key=192.0.2.%d&value=0x01010101", origin, i, i+1), "")
		p.says("#live a", fmt.Sprint("192.0.2.", i+1))
	}
}

// TestPageFollowsAcrossGap: Follow outlasts the refusals of a proxy without a loss, and marks a restart of the agent.
func TestPageFollowsAcrossGap(t *testing.T) {
	c := newPageCluster(t, "ipv4", bans())
	p := c.open(screens()[0], "#map=bans")
	p.pressFollow()
	c.hangUp()
	c.ban(1, 1)
	refuse := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) })
	_, stopProxy := serveHandler(t, refuse, strings.TrimPrefix(c.origin, "http://"))
	p.says("#live-note", "502 Bad Gateway; trying again")
	stopProxy()
	c.serveAgain()
	p.says("#live a", "192.0.2.1")
	p.saysNot("Gap")

	c.hangUp()
	c.handler = newPageCluster(t, "ipv4", bans()).handler
	c.serveAgain()
	p.says("#live td", "Gap: changes until ")
	c.put(2)
	p.says("#live a", "192.0.2.2")
	p.says("#live-note", "following: 2 changes, 1 gap in which changes may be missing")
	p.shoot("gap")
}
