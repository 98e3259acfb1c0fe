package page

import (
	"encoding/binary"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	kernel "github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/simnet"
)

// historyAgent is a real Node with a state directory. Its map bans has prefixes as keys.
type historyAgent struct {
	bans   *kernel.Map
	origin string
	reads  atomic.Int32 // reads counts the requests for a history.
	isBusy atomic.Bool  // isBusy makes those requests fail.
}

func newHistoryAgent(t *testing.T, m node.MapConfig) *historyAgent {
	t.Helper()
	m.Name, m.Target, m.Key = "bans", "/sys/fs/bpf/bans", "prefix"
	host := kernel.NewKernel(nil)
	a := &historyAgent{bans: host.AddMap(mapwatch.Shape{Target: m.Target, Type: mapwatch.TypeLPMTrie, KeyBytes: 8, ValueBytes: 1, MaxEntries: 8})}
	dir := t.TempDir()
	n, _ := runNode(t, simnet.New(1, simnet.Link{}), 1, host, m, func(c *node.Config) { c.StateDir = dir })
	agent := handlerOf(n, time.Now)
	a.origin, _ = serveHandler(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/history") {
			a.reads.Add(1)
			if a.isBusy.Load() {
				answer(w, http.StatusServiceUnavailable, api.Error{Error: "the agent is busy"})
				return
			}
		}
		agent.ServeHTTP(w, r)
	}), "127.0.0.1:0")
	return a
}

// open opens the key 192.0.2.0/24 once the agent has the map.
func (a *historyAgent) open(t *testing.T) *tab {
	t.Helper()
	p := openTab(t, chromium(t), phone(), a.origin+"/?every=0.2")
	p.says("#maps td", "0 of 8")
	p.goTo("#map=bans&key=192.0.2.0/24")
	return p
}

// staysAt lets the page refresh the key's copies three times, and then checks the number of reads.
func (a *historyAgent) staysAt(p *tab, want int32) {
	p.t.Helper()
	eval[bool](p, `(performance.clearResourceTimings(), true)`)
	p.until(`performance.getEntriesByType('resource').filter(r => r.name.endsWith('/members')).length >= 3`)
	if got := a.reads.Load(); got != want {
		p.t.Errorf("the page has asked for the history %d times, want %d", got, want)
	}
}

// TestPageShowsHistory: the history follows a prefix through writes and a delete, with one request per version.
func TestPageShowsHistory(t *testing.T) {
	a := newHistoryAgent(t, node.MapConfig{})
	p := a.open(t)
	p.says("#history-note", "does not have it")
	key := append(binary.NativeEndian.AppendUint32(nil, 24), 192, 0, 2, 0)
	for _, value := range []byte{1, 2} {
		if err := a.bans.Write(key, []byte{value}, 0); err != nil {
			t.Fatal(err)
		}
		p.says("#history td.mono", fmt.Sprintf("%02x", value))
	}
	if err := a.bans.Remove(key, 0); err != nil {
		t.Fatal(err)
	}
	p.says("#history td", "deleted")
	a.staysAt(p, 4)

	p.goTo("#map=bans&key=198.51.100.0/24")
	p.says("#history-note", "does not have it")
	p.rows("#history tbody tr", 0)
	p.goTo("#map=bans&key=192.0.2.0/24")
	p.says("#history td", "deleted")
	p.says("#history-note", "This member's history begins at ")
	if got, want := p.text("#history td"), []string{"lb-1", "deleted", "lb-1", "02", "lb-1", "01"}; !slices.Equal(got, want) {
		t.Errorf("the history is %q, want %q", got, want)
	}
	a.staysAt(p, 6)
	p.fits()
	p.shoot("history")
	p.quiet(a.origin, "status of 404")
}

// TestPageWithoutHistory: the page shows why it has no history, and repeats a request only for the button.
func TestPageWithoutHistory(t *testing.T) {
	var m node.MapConfig
	m.History = option.HistoryOff
	a := newHistoryAgent(t, m)
	a.isBusy.Store(true)
	p := a.open(t)
	p.says("#history-note", "the agent is busy. Press the button to ask again.")
	a.staysAt(p, 1)
	a.isBusy.Store(false)
	p.submit("#key", "192.0.2.0/24")
	p.says("#history-note.note", "map bans has 'history: off' on this member")
	a.staysAt(p, 2)
	p.saysNot("The history was not read")
	p.fits()
	p.quiet(a.origin, "503 (Service Unavailable)", "409 (Conflict)")
}
