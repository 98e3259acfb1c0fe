package page

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	cdplog "github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// screenshotsVariable names a directory for screenshots.
const screenshotsVariable = "MAPGOSSIP_SCREENSHOTS"

// echoed begins the hex by which an agentFake names a key. The rest is the text of the first request.
const echoed = "0xffff"

// agentFake answers the requests of the page as an agent does. Its clock advances with
// each status.
type agentFake struct {
	known  status.Findings // known is on the board.
	status node.Status
	views  []node.View
	held   map[string][]node.Copy // by map/key; other keys are malformed
	follow []node.Change          // told to who follows a map
	page   status.Page            // the answer to every search
	past   []node.Entry           // the history of every key
	maps   http.Handler           // if set, it answers all paths below /v1/maps/

	mu    sync.Mutex
	ticks int // statuses told
	asked int // asked is the largest number of members that one request had the agent query.
}

// noteAsked records a request that queries the named members, or all.
func (a *agentFake) noteAsked(named []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.asked = max(a.asked, cmp.Or(len(named), len(a.status.Members)))
}

func (a *agentFake) mostAsked() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.asked
}

func (a *agentFake) now() time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return fake.Now().Add(time.Duration(a.ticks) * time.Second)
}

func (a *agentFake) handler() http.Handler {
	mux := http.NewServeMux()
	server := handlerOf(tellingNode{agent: a}, a.now)
	mux.Handle("/{$}", server)
	mux.Handle("/page/", server)
	mux.Handle("/v1/overview", server)
	mux.HandleFunc("/v1/status", func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, a.tell()) })
	mux.HandleFunc("/v1/convergence", func(w http.ResponseWriter, r *http.Request) {
		a.noteAsked(r.URL.Query()["member"])
		answer(w, http.StatusOK, api.Views{Members: a.views})
	})
	mux.HandleFunc("/metrics", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, a.metrics()) })
	mux.HandleFunc("/v1/maps/{map}", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusOK, api.Map{MapStatus: node.MapStatus{Digest: a.status.Maps[0].Digest}})
	})
	mux.HandleFunc("/v1/maps/{map}/search", func(w http.ResponseWriter, _ *http.Request) {
		page := a.page
		page.Entries = append([]node.Entry{}, page.Entries...)
		answer(w, http.StatusOK, page)
	})
	mux.HandleFunc("/v1/maps/{map}/entries/{key}/members", func(w http.ResponseWriter, r *http.Request) {
		a.noteAsked(nil)
		key := r.PathValue("key")
		if text, err := hex.DecodeString(strings.TrimPrefix(key, echoed)); err == nil && strings.HasPrefix(key, echoed) {
			key = string(text)
		}
		held, ok := a.held[r.PathValue("map")+"/"+key]
		if !ok {
			answer(w, http.StatusBadRequest, api.Error{Error: fmt.Sprintf("parse key %q: the fields are saddr, daddr", r.PathValue("key"))})
			return
		}
		answer(w, http.StatusOK, api.Copies{Key: strings.TrimPrefix(echoed, "0x") + hex.EncodeToString([]byte(key)), Members: held})
	})
	mux.HandleFunc("/v1/maps/{map}/entries/{key}/history", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusOK, node.History{Begins: fake.Now().Add(-time.Hour), Entries: append([]node.Entry{}, a.past...)})
	})
	mux.HandleFunc("/v1/maps/{map}/recent", func(w http.ResponseWriter, r *http.Request) {
		recent := api.Recent{Since: fake.Now(), Changes: []node.Change{}}
		after := r.URL.Query().Get("after")
		if after != "" { // The changes happen after the first request.
			recent.Count = uint64(len(a.follow))
		}
		if after == "0" {
			recent.Changes = a.follow
		}
		answer(w, http.StatusOK, recent)
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Date", a.now().Format(http.TimeFormat))
		if a.maps != nil && strings.HasPrefix(r.URL.Path, "/v1/maps/") {
			a.maps.ServeHTTP(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// tell returns the next status. Its counters grow at varying speed.
func (a *agentFake) tell() api.Status {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ticks++
	s := a.status
	s.Maps = slices.Clone(s.Maps)
	for i := range s.Maps {
		c := &s.Maps[i].Counters
		c.Local += uint64(300*a.ticks + 40*(a.ticks%7) + 25*(a.ticks%3))
		c.Applied += uint64(180*a.ticks + 30*(a.ticks%5))
	}
	s.Findings = a.known
	return fake.Judged(s)
}

// metrics returns lags of mostly up to 4 ms, some up to 250 ms.
func (a *agentFake) metrics() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	var text strings.Builder
	for _, m := range a.status.Maps {
		name := strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`).Replace(m.Name)
		n := 180 * a.ticks
		for _, b := range []struct {
			le    string
			count int
		}{{"0.001", n / 10}, {"0.004", n * (5 + a.ticks%3) / 10}, {"0.016", n * 9 / 10}, {"0.064", n * 95 / 100}, {"0.25", n}, {"+Inf", n}} {
			fmt.Fprintf(&text, "mapgossip_apply_lag_seconds_bucket{map=\"%s\",le=\"%s\"} %d\n", name, b.le, b.count)
		}
		fmt.Fprintf(&text, "mapgossip_apply_lag_seconds_count{map=\"%s\"} %d\n", name, n)
	}
	return text.String()
}

// serveFake listens on addr until stop is called, which cuts all connections.
func serveFake(t *testing.T, a *agentFake, addr string) (origin string, stop func()) {
	t.Helper()
	return serveHandler(t, a.handler(), addr)
}

// serveHandler is serveFake for any handler.
func serveHandler(t *testing.T, h http.Handler, addr string) (origin string, stop func()) {
	t.Helper()
	l, err := net.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: h, ReadHeaderTimeout: patience}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	}()
	stop = sync.OnceFunc(func() {
		s.Close()
		<-done
	})
	t.Cleanup(stop)
	return "http://" + l.Addr().String(), stop
}

// chromium starts one browser for a test and all its tabs, with a profile of its own. The
// browser sends no requests on its own behalf.
func chromium(t *testing.T) context.Context {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		t.Fatalf("%v: apt-get install chromium", err)
	}
	dir := browserDir(t)
	options := []chromedp.ExecAllocatorOption{chromedp.ExecPath(path), chromedp.UserDataDir(filepath.Join(dir, "profile")), chromedp.Env("TZ=UTC", "LANG=C.UTF-8", "TMPDIR="+dir), chromedp.WSURLReadTimeout(patience)}
	for _, name := range []string{"headless", "no-sandbox", "disable-gpu", "disable-quic", "no-first-run", "no-default-browser-check",
		"disable-background-networking", "disable-component-update", "disable-sync", "disable-default-apps", "disable-extensions", "disable-dev-shm-usage",
		"disable-renderer-backgrounding", "disable-backgrounding-occluded-windows", "disable-background-timer-throttling", "hide-scrollbars"} {
		options = append(options, chromedp.Flag(name, true))
	}
	ctx, stop := chromedp.NewExecAllocator(t.Context(), options...)
	t.Cleanup(stop)
	browser, closeBrowser := chromedp.NewContext(ctx)
	t.Cleanup(closeBrowser)
	if err := chromedp.Do(browser); err != nil {
		t.Fatalf("start %s: %v", path, err)
	}
	return browser
}

// browserDir returns a directory for everything that a browser writes. Its last processes
// write for a moment after the end, which t.TempDir would not tolerate.
func browserDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "mapgossip-page-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		end := time.Now().Add(patience)
		for err := os.RemoveAll(dir); err != nil; err = os.RemoveAll(dir) {
			if time.Now().After(end) {
				t.Errorf("remove what the browser left: %v", err)
				return
			}
			<-time.After(20 * time.Millisecond)
		}
	})
	return dir
}

// screen is a size and a colour scheme.
type screen struct {
	name          string
	width, height int64
	scheme        string // light or dark
}

// tab is an open page. It records the complaints of the browser, and which hosts it asks.
type tab struct {
	t      *testing.T
	ctx    context.Context
	screen screen

	mu         sync.Mutex
	complaints []string
	hosts      map[string]int // requests
}

// openTab opens address in a tab.
func openTab(t *testing.T, browser context.Context, s screen, address string) *tab {
	t.Helper()
	ctx, cancel := chromedp.NewContext(browser)
	t.Cleanup(cancel)
	p := &tab{t: t, ctx: ctx, screen: s, hosts: make(map[string]int)}
	if err := chromedp.Listen(ctx, p.take); err != nil {
		t.Fatal(err)
	}
	p.do(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.Call(ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: s.scheme}},
		})
		return err
	}))
	p.do(chromedp.EmulateViewport(s.width, s.height))
	p.do(chromedp.Navigate(address))
	return p
}

func (p *tab) take(event any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch e := event.(type) {
	case *runtime.EventExceptionThrown:
		p.complaints = append(p.complaints, "exception: "+e.ExceptionDetails.Text)
		if x := e.ExceptionDetails.Exception; x != nil {
			p.complaints = append(p.complaints, x.Description)
		}
	case *runtime.EventConsoleAPICalled:
		p.complaints = append(p.complaints, fmt.Sprintf("console.%s", e.Type))
	case *cdplog.EventEntryAdded:
		p.complaints = append(p.complaints, fmt.Sprintf("%s: %s %s", e.Entry.Level, e.Entry.Text, e.Entry.URL))
	case *network.EventRequestWillBeSent:
		u, err := url.Parse(e.Request.URL)
		if err != nil {
			p.hosts[e.Request.URL]++
			return
		}
		p.hosts[u.Scheme+"://"+u.Host]++
	}
}

// quiet fails the test if the browser asked another origin, or complained of anything
// that contains none of the expected texts.
func (p *tab) quiet(origin string, expected ...string) {
	p.t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.complaints {
		if !slices.ContainsFunc(expected, func(e string) bool { return strings.Contains(c, e) }) {
			p.t.Errorf("the browser complains: %s", c)
		}
	}
	if p.hosts[origin] < 10 || len(p.hosts) != 1 {
		p.t.Errorf("requests by origin: %v, want them to go to %s only", p.hosts, origin)
	}
}

func (p *tab) do(a chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	if err := chromedp.Do(p.ctx, a); err != nil {
		p.t.Fatal(err)
	}
}

// text returns the text of each element that selector matches.
func (p *tab) text(selector string) []string {
	p.t.Helper()
	return eval[[]string](p, fmt.Sprintf(`[...document.querySelectorAll(%s)].map(e => e.innerText)`, oneLine(selector)))
}

// until waits until a JavaScript expression is true.
func (p *tab) until(expression string) {
	p.t.Helper()
	if _, err := chromedp.Run(p.ctx, chromedp.Poll[chromedp.Void](expression, chromedp.WithPollingInterval(50*time.Millisecond), chromedp.WithPollingTimeout(patience))); err != nil {
		p.mu.Lock()
		complaints := strings.Join(p.complaints, "\n")
		p.mu.Unlock()
		p.t.Fatalf("%s: %v; the browser complains of: %s\nthe page says:\n%s", expression, err, complaints, strings.Join(p.text("main"), "\n"))
	}
}

// says waits until one of the elements that selector matches is shown, and contains text.
func (p *tab) says(selector, text string) {
	p.t.Helper()
	p.until(fmt.Sprintf(`[...document.querySelectorAll(%s)].some(e => e.checkVisibility() && e.textContent.includes(%s))`, oneLine(selector), oneLine(text)))
}

// follow waits for a link that selector matches and whose text begins with text, and clicks it.
func (p *tab) follow(selector, text string) {
	p.t.Helper()
	find := fmt.Sprintf(`[...document.querySelectorAll(%s)].find(a => a.href && a.checkVisibility() && a.textContent.startsWith(%s))`, oneLine(selector), oneLine(text))
	p.until(find + ` !== undefined`)
	eval[bool](p, fmt.Sprintf(`new Promise(done => { addEventListener('hashchange', () => done(true), {once: true}); %s.click(); })`, find))
}

// submit replaces the text of an input, and presses Enter.
func (p *tab) submit(selector, text string) {
	p.t.Helper()
	eval[string](p, fmt.Sprintf(`document.querySelector(%s).value = %s`, oneLine(selector), oneLine(text)))
	p.do(chromedp.SendKeys(chromedp.CSS(selector), "\r"))
}

// rows waits until selector matches that many elements.
func (p *tab) rows(selector string, want int) {
	p.t.Helper()
	p.until(fmt.Sprintf(`document.querySelectorAll(%s).length === %d`, oneLine(selector), want))
}

// fits fails the test if the page is wider than the screen.
func (p *tab) fits() {
	p.t.Helper()
	if got := eval[int64](p, `document.documentElement.scrollWidth`); got > p.screen.width {
		p.t.Errorf("the page is %d pixels wide, the screen %d", got, p.screen.width)
	}
}

// shoot writes a screenshot of the whole page to a file.
func (p *tab) shoot(name string) {
	p.t.Helper()
	dir := os.Getenv(screenshotsVariable)
	if dir == "" {
		return
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		p.t.Fatal(err)
	}
	p.do(chromedp.Evaluate[chromedp.Void](`window.scrollTo(0, 0)`))
	image, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
	if err != nil {
		p.t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, name+"-"+p.screen.name+".png"), image, 0o644); err != nil {
		p.t.Fatal(err)
	}
}

// eval returns the value of a JavaScript expression. It waits for promises.
func eval[T any](p *tab, expression string) T {
	p.t.Helper()
	value, err := chromedp.Run(p.ctx, chromedp.Evaluate[T](expression, chromedp.EvalAwaitPromise))
	if err != nil {
		p.t.Fatalf("%s: %v", expression, err)
	}
	return value
}
