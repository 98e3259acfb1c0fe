package page

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/node/status"
)

// TestPage opens the page of a cluster with every trouble: it must say what is wrong,
// with which member, and what to do.
func TestPage(t *testing.T) {
	browser := chromium(t)
	for _, s := range screens() {
		t.Run(s.name, func(t *testing.T) {
			a := sickFake()
			origin, _ := serveFake(t, a, "127.0.0.1:0")
			p := openTab(t, browser, s, origin+"/?every=0.2")
			p.says("#headline", "Not in sync with 3 of 4 reachable members")
			p.says("#because li", "lb-3 lacks 1808 of the entries in map flows; differs in acl, flows, last exchange at 11:59:48")
			p.says("#because li", "lb-5 is down, last exchange at 11:00:00")
			p.says("#because li", "map acl: 2 entries are not in the kernel map: map is full")
			advises(p, a)
			p.says("#maps", "10 of 8")
			p.says("#members", "differs in acl, flows")
			p.says("#matrix", "≠ flows, acl")
			p.says("#matrix-note", "Down: lb-5. No answer: lb-7.")
			drawn(p)
			p.says("#maps td", "lb-5 is down; lb-3 differs; lb-3 lacks entries")
			p.fits()
			p.shoot("sick")

			p.follow("#maps a", "flows")
			p.says("#matrix", "lb-3 998877")
			p.says("#matrix", "≠ differs")
			p.says("#matrix td", "down")
			p.do(chromedp.Click(chromedp.CSS("#follow")))
			p.says("#live-note", "following: 6 changes")
			for _, want := range []string{"bpftool (4711), CPU 3", "program in an interrupt, CPU 0", "program run by nginx (815), CPU 1", "written on lb-4, by way of lb-2", "3.3ms"} {
				p.says("#live td", want)
			}
			if cells := p.text("#live td"); slices.Contains(cells, "40s") {
				t.Errorf("the age of a connection is shown as the lag of its delete: %q", cells)
			}
			p.fits()
			p.shoot("sick-flows")
			p.do(chromedp.Click(chromedp.CSS("#follow")))
			p.says("#live-note", "stopped")

			p.follow("#live a", "{saddr: 10.0.0.1")
			p.says("#story-verdict", "Newest: written by lb-2 at 11:59:57. lb-1, lb-2 have it.")
			p.says("#story-verdict", "lb-5 is down.")
			p.submit("#key", "nonsense=1")
			p.says("#story-verdict", `parse key "nonsense=1": the fields are saddr, daddr`)
			p.submit("#key", "dport=443,saddr=10.0.0.1")
			for _, want := range []string{"Newest: written by lb-2 at 11:59:57", "Older by 37s: deleted by lb-4 at 11:59:20", "lb-3 has nothing.", "No answer from lb-7.", "lb-5 is down."} {
				p.says("#story-verdict", want)
			}
			p.says("#story td", "another value: {packets: 65535}")
			p.says("#story td", "gone, too")
			p.fits()
			p.shoot("sick-key")
			p.submit("#key", "found")
			p.says("#story-verdict", "Older: found by lb-2 at 11:59:59")
			p.says("#story-verdict", "Newest: written by lb-2 at 11:59:57")

			p.follow("#why", "Why")
			p.follow("#members a", "lb-3")
			p.says("#member-title", "lb-3 is not in sync")
			p.says("#member-maps", "≠ differs")
			p.fits()
			p.shoot("sick-member")
			p.quiet(origin, "400 (Bad Request)") // of the key that is none
		})
	}
}

// advises checks that the page gives the same advice as 'mapgossip status', without the notices.
func advises(p *tab, a *agentFake) {
	p.t.Helper()
	s := fake.Judged(a.status)
	advice := slices.DeleteFunc(s.Advice, func(line string) bool { return slices.Contains(s.Notices, line) })
	advice = finding.GroupAdvice(advice, s)
	for _, m := range a.status.Members {
		for i := range advice {
			if rest, is := strings.CutPrefix(advice[i], m.Node+" does not answer:"); is && m.State == "dead" {
				advice[i] = m.Node + " is down:" + rest
			}
		}
	}
	got, want := p.text("#todo li"), advice
	if !slices.Equal(got, want) {
		p.t.Errorf("what to do:\n%s\nthe command says:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// drawn waits for both charts to have lines.
func drawn(p *tab) {
	p.t.Helper()
	for _, chart := range []string{"rates", "lag"} {
		p.until(fmt.Sprintf(`[...document.querySelectorAll('#%s path')].filter(e => e.getAttribute('d').split('L').length > 15).length === 2`, chart))
	}
	p.until(`/median [0-9.]+ms 99th percentile [0-9.]+ms/.test(document.querySelector('#lag-legend').textContent)`)
	p.until(`/captured [0-9]+ applied [0-9]+/.test(document.querySelector('#rates-legend').textContent)`)
}

// TestPageWell: without trouble there is no advice.
func TestPageWell(t *testing.T) {
	browser := chromium(t)
	for _, s := range screens() {
		origin, _ := serveFake(t, wellFake(), "127.0.0.1:0")
		p := openTab(t, browser, s, origin+"/?every=0.2")
		p.says("#headline", "Both members are in sync")
		p.says("#matrix", "= equal")
		p.says("#maps td", "2 of 2")
		p.says("#maps td:nth-child(4)", "none")
		if todo := p.text("#todo li"); len(todo) != 0 {
			t.Errorf("something is to be done: %q", todo)
		}
		drawn(p)
		p.shoot("well")
		p.follow("#maps a", "flows")
		p.says("#live-of", "of flows")
		p.follow("#entries a", "{saddr")
		p.says("#story-verdict", "All 2 members have the same: written by lb-2")
		p.quiet(origin)
	}
}

// TestPageShowsFirstReadAsNotice: what a first read did is no fault, so no verdict box has it.
func TestPageShowsFirstReadAsNotice(t *testing.T) {
	a := sickFake()
	a.known = status.Findings{finding.FirstRead("flows", node.FirstRead{At: fake.Now(), Replaced: 3})}
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/?every=0.2")
	p.says("#notices li", "replaced 3 of this host's values")
	if todo := strings.Join(p.text("#todo li"), "\n"); todo == "" || strings.Contains(todo, "replaced 3") {
		t.Errorf("what to do:\n%s", todo)
	}
}

// A fault that changes no verdict must be visible although all members are in sync.
func TestPageShowsPostedFault(t *testing.T) {
	a := wellFake()
	a.known = status.Findings{finding.ProgramGone("flows")}
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	p.says("#todo li", "no program uses it any longer")
	p.until(`!document.querySelector('#why').hidden`)
}

// TestPageShowsTextOnly: names and values come from other hosts. The page shows markup in
// them as text.
func TestPageShowsTextOnly(t *testing.T) {
	const evil = `<img src=x onerror="document.title='evil'"><script>document.title='evil'</script>"'&amp;{}\`
	a := sickFake()
	s := &a.status
	s.Node, s.Cluster, s.Version = "node"+evil, "cluster"+evil, "version"+evil
	s.Members[0].Node, s.Members[2].Node, s.Members[2].WhyNot, s.Members[2].Addr = s.Node, "member"+evil, []string{"differ" + evil}, "addr"+evil
	s.Members[4].Node, s.Maps[0].HeldBackBy = "dead"+evil, "dead"+evil
	s.Maps[0].Name, s.Maps[0].Error, s.Maps[0].Target = "map"+evil, "error"+evil, "target"+evil
	s.Unhealthy, s.Conflicts = []string{"unhealthy" + evil}, []string{"conflict" + evil}
	a.views[0].Node, a.views[2].Error, a.views[2].Node = s.Node, "silent"+evil, "view"+evil
	a.views[1].Maps[0].Name, a.views[1].Maps[0].Digest = s.Maps[0].Name, evil
	entry := node.Entry{Key: "00", KeyText: "key" + evil, Value: "01", ValueText: "value" + evil, Node: "writer" + evil, Time: fake.Now()}
	a.follow = []node.Change{
		{Entry: entry, Origin: node.OriginLocal, Writer: &node.Writer{Source: "syscall", PID: 1, Process: "process" + evil}},
		{Entry: entry, Origin: node.OriginRemote, From: "from" + evil},
	}
	a.held[s.Maps[0].Name+"/"+evil] = []node.Copy{{Node: "holder" + evil, Entry: &entry}, {Node: "mute" + evil, Error: "why" + evil}}
	a.held[s.Maps[0].Name+"/0x00"], a.page.Entries = []node.Copy{}, []node.Entry{entry}
	a.past = []node.Entry{entry}
	s.Members[2].Zone = "zone" + evil
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[2], origin+"/?every=0.2")
	says := func(selector string, words ...string) {
		t.Helper()
		for _, word := range words {
			p.says(selector, word+evil)
		}
		p.fits()
	}
	says("#node", "node")
	says("#about", "cluster", "version")
	says("#because", "differ", "unhealthy", "conflict")
	says("#todo", "map", "dead")
	says("#maps", "map", "error")
	says("#members", "member", "differ", "addr")
	says("#matrix", "node", "view")
	says("#zones", "zone", "member")
	p.follow("#zones a", "! member")
	says("#member-verdict", "member", "differ")
	says("#member-facts", "zone", "addr", "node")
	p.do(chromedp.Navigate(origin + "/?every=0.3#" + url.Values{"map": {s.Maps[0].Name}, "q": {evil}, "writer": {evil}}.Encode()))
	says("#rates-of", "map")
	says("#trail", "map")
	says("#entries", "key", "value", "writer")
	p.do(chromedp.Click(chromedp.CSS("#follow")))
	says("#live", "key", "value", "process", "writer", "from")
	p.follow("#entries a", "key")
	p.submit("#key", evil)
	says("#story-title", "key")
	says("#story", "holder", "mute", "why", "value", "writer")
	says("#story-verdict", "writer", "mute")
	says("#history", "value", "writer")
	p.shoot("hostile")
	if got := eval[int](p, `document.querySelectorAll('img, body script, main a[href]:not([href^="#"])').length`); got != 0 {
		t.Errorf("%d elements came out of text", got)
	}
	if title := eval[string](p, `document.title`); !strings.Contains(title, "node"+evil) {
		t.Errorf("title %q", title)
	}
	p.quiet(origin)
}

// TestPageAgentGone: the page says that its content is old when the agent is gone, and
// recovers with the agent.
func TestPageAgentGone(t *testing.T) {
	browser := chromium(t)
	for _, s := range []screen{screens()[0], screens()[2]} {
		a := wellFake()
		origin, stop := serveFake(t, a, "127.0.0.1:0")
		p := openTab(t, browser, s, origin+"/?every=0.2")
		p.says("#headline", "Both members are in sync")
		p.says("#matrix", "= equal")
		drawn(p)
		p.until(`document.querySelector('#away').hidden`)
		p.quiet(origin) // later a browser complains of refused connections, by right
		stop()
		p.says("#away", "The agent has not answered since 12:0")
		p.says("#away", ": no connection. What you see below is of 12:0")
		p.says("#headline", "Last known: Both members are in sync")
		p.until(`document.body.classList.contains('stale') && document.title === '? mapgossip' && document.querySelector('#verdict').className === 'verdict waiting'`)
		p.fits()
		p.shoot("gone")
		serveFake(t, a, strings.TrimPrefix(origin, "http://"))
		p.until(`document.querySelector('#away').hidden && !document.body.classList.contains('stale') && document.title.startsWith('✓ lb-1')`)
		p.until(`document.querySelector('#headline').textContent === 'Both members are in sync' && document.querySelector('#verdict').className === 'verdict good'`)
	}
}

// TestPageSpeaks: the page works with a screen reader and a keyboard.
func TestPageSpeaks(t *testing.T) {
	origin, _ := serveFake(t, sickFake(), "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/?every=0.2#map=flows")
	p.says("#headline", "Not in sync")
	p.says("#matrix", "= equal")
	for _, must := range []struct{ expression, why string }{
		{`document.querySelector('#headline').parentElement.role === 'status'`, "the verdict is announced when it changes"},
		{`[...document.querySelectorAll('thead th')].every(th => th.scope === 'col')`, "headings of columns are told as such"},
		{`[...document.querySelectorAll('tbody tr')].every(tr => tr.cells[0].scope === 'row')`, "rows have headings"},
		{`[...document.querySelectorAll('input, select')].every(e => e.labels.length === 1)`, "what can be filled in has a label"},
		{`[...document.querySelectorAll('button')].every(e => e.textContent.trim() !== '')`, "buttons have names"},
		{`[...document.querySelectorAll('svg[role=img]')].every(e => e.getAttribute('aria-label').includes(': '))`, "charts say their last figures"},
		{`[...document.querySelectorAll('.scroll')].every(e => e.tabIndex === 0)`, "what scrolls can be scrolled by keyboard"},
		{`[...document.querySelectorAll('table:not(#matrix)')].every(t => [...t.tHead.rows[0].cells].every(th => th.title && t.parentElement.nextElementSibling.textContent.includes(th.textContent + th.title)))`, "each column is explained below its table"},
		{`(document.querySelector('#skip').click(), document.activeElement.id === 'verdict' && location.hash === '#map=flows')`, "the link to the verdict keeps the view"},
		{`document.documentElement.lang === 'en' && document.querySelectorAll('h1').length === 1`, "the page has a language and one title"},
	} {
		if !eval[bool](p, must.expression) {
			t.Errorf("not so: %s: %s", must.why, must.expression)
		}
	}
	// While there is nothing new to say, the verdict is left alone, so that a reader keeps the place.
	eval[bool](p, `(window.changed = new Set(), new MutationObserver(list => list.forEach(m => window.changed.add(m.target.textContent))).observe(document.querySelector('#verdict'), {subtree: true, childList: true, characterData: true}), true)`)
	before := eval[string](p, `document.querySelector('#asked').textContent`)
	p.until(fmt.Sprintf(`document.querySelector('#asked').textContent > %s`, oneLine(before)))
	drawn(p)
	for _, text := range eval[[]string](p, `[...window.changed]`) {
		t.Errorf("the verdict is written again though nothing changed: %q", text)
	}
	p.quiet(origin)
}

// TestPageWords: page and commands format durations alike.
func TestPageWords(t *testing.T) {
	origin, _ := serveFake(t, wellFake(), "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	for _, d := range []time.Duration{0, 850 * time.Microsecond, time.Millisecond, 1240 * time.Microsecond, 12400 * time.Microsecond, 999 * time.Millisecond, 3 * time.Second, 3440 * time.Millisecond, 12 * time.Second,
		time.Minute, 125 * time.Second, 10 * time.Minute, time.Hour, 3*time.Hour + 2*time.Minute, 24 * time.Hour, 99 * time.Hour, -2500 * time.Millisecond} {
		if got := eval[string](p, fmt.Sprintf(`import('/page/text.js').then(m => m.rounded(%g))`, float64(d)/float64(time.Millisecond))); got != phrase.Rounded(d) {
			t.Errorf("%s: the page says %q, the commands %q", d, got, phrase.Rounded(d))
		}
	}
	if got := eval[string](p, `import('/page/text.js').then(m => [0, 0.25, 0.5, 0.75, 1, 2.5, 7.5, 25].map(m.number).join(' '))`); got != "0 0.25 0.5 0.75 1 2.5 7.5 25" {
		t.Errorf("a chart labels its lines %s", got)
	}
	// Half of the samples up to 4 ms, the rest up to 16: as PromQL interpolates.
	const before, after = `[[0.001,10],[0.004,10],[0.016,10],[Infinity,10]]`, `[[0.001,10],[0.004,20],[0.016,30],[Infinity,30]]`
	for q, want := range map[float64]float64{0.25: 0.0025, 0.5: 0.004, 0.75: 0.01, 1: 0.016} {
		if got := eval[float64](p, fmt.Sprintf(`import('/page/metrics.js').then(m => m.quantile(%g, %s, %s))`, q, before, after)); got < want-1e-9 || got > want+1e-9 {
			t.Errorf("quantile %g is %g, want %g", q, got, want)
		}
	}
	if !eval[bool](p, fmt.Sprintf(`import('/page/metrics.js').then(m => m.quantile(0.5, %s, %s) === null && m.quantile(0.5, %s, %s) === null)`, after, after, after, before)) {
		t.Error("a quantile of nothing, or of a counter that went back")
	}
}

// TestPageOfSplit: a seed that leads to another cluster is the headline, however well the members are.
func TestPageOfSplit(t *testing.T) {
	n := wellFake()
	n.status.InSync, n.status.Splits = false, []string{"seed lb.example leads to lb-9"}
	origin, _ := serveFake(t, n, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	p.says("#headline", "Not in sync: a seed leads to another cluster")
	p.says("#because", n.status.Splits[0])
}

// TestPageOfUnmatchedPattern: a member without maps names its pattern.
func TestPageOfUnmatchedPattern(t *testing.T) {
	n := wellFake()
	n.status.InSync, n.status.Maps, n.status.Unmatched = false, nil, []string{"/sys/fs/bpf/nta/*"}
	origin, _ := serveFake(t, n, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	p.says("#headline", "Not in sync: this member replicates no map")
	p.says("#because", n.status.Unmatched[0])
}

// TestPageOfStandby: entries that wait for a takeover are counted, and are no fault.
func TestPageOfStandby(t *testing.T) {
	a := wellFake()
	a.status.Maps[0].Role, a.status.Maps[0].Held, a.status.Members[0].Role = node.RoleStandby, 9876, node.RoleStandby
	waiting := entryOf("lb-2", "0102", time.Second)
	waiting.Kernel = &node.KernelValue{}
	a.held = map[string][]node.Copy{"flows/0x0a000001": {{Node: "lb-1", Self: true, Entry: &waiting}, {Node: "lb-2", Entry: &waiting}}}
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	p.says("#maps td:not(.bad)", "9876 on standby")
	p.follow("#maps a", "flows")
	p.follow("#entries a", "{saddr")
	p.says("#story td:not(.bad)", "waits for a takeover")
	p.says("#story td.bad", "not there")
}

// TestPageShowsTrueValues: an entry has the local fields of the kernel map, and says when it expires.
func TestPageShowsTrueValues(t *testing.T) {
	a := wellFake()
	e := entryOf("lb-2", "0102", time.Second)
	e.ValueText, e.ValueShown, e.Expires = "{hits: 0}", "{hits: 500}", fake.Now().Add(49*time.Hour)
	a.page.Entries, a.held = []node.Entry{e}, map[string][]node.Copy{"flows/0x0a000001": {{Node: "lb-1", Self: true, Entry: &e}}}
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/#map=flows")
	p.says("#entries td", "{hits: 500}")
	p.says("#entries td", "expires in 2d1h")
	p.follow("#entries a", "{saddr")
	p.says("#story td", "{hits: 500}")
	p.says("#story td", "expires in 2d1h")
}

// TestPageNotices: plain traffic and scans are no reasons for the verdict, and the cause of scans is the command's.
func TestPageNotices(t *testing.T) {
	const hooks = "capture by fexit and fentry: load the capture programs: "
	a := sickFake()
	a.status.Encrypted, a.status.Capture = false, "scan"
	a.status.CaptureReason = hooks + "the kernel answered EPERM: this host's policy refuses trampolines (seccomp, an LSM); change the policy"
	a.status.CaptureCause = "this host's policy refuses trampolines"
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin)
	p.says("#notices li", "not encrypted")
	if got := p.text("#notices li"); !slices.Contains(got, "captures by scan: this host's policy refuses trampolines (details: 'mapgossip status --wide')") {
		t.Errorf("notices: %q", got)
	}
	if got := strings.Join(p.text("#because li"), "\n"); strings.Contains(got, "encrypted") || strings.Contains(got, "captures") {
		t.Errorf("notices are among the reasons:\n%s", got)
	}
	if todo, noted := strings.Join(p.text("#todo li"), "\n"), strings.Join(p.text("#notices li"), "\n"); strings.Contains(todo, "encrypted") || strings.Count(noted, "not encrypted") != 1 {
		t.Errorf("what to do:\n%s\nnotices:\n%s", todo, noted)
	}
	p.until(`document.querySelector('#zone').hidden && document.querySelector('#find-form').hidden`)
}

// TestPageOfLargeCluster: the page groups 150 members as the command does, and shows all of them on request.
func TestPageOfLargeCluster(t *testing.T) {
	a := &agentFake{status: fake.Large(150), views: []node.View{{Node: "lb-1", Self: true}}}
	a.status.Maps[0].Members, a.status.Maps[0].MembersAlive, a.status.Maps[0].Expected = 100, 100, 100
	for _, m := range a.status.Members[1:] {
		a.views[0].Members = append(a.views[0].Members, node.MemberView{Node: m.Node, State: m.State, InSync: m.InSync})
	}
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/?every=60")
	p.says("#because li", "lb-3 is down, last exchange at 11:59:57 (likewise lb-6, lb-9 and 47 others)")
	advises(p, a)
	p.says("#members th", "47 more")
	p.says("#members td", "west")
	p.says("#matrix-note", "The table has 10 of 150 members. Down: lb-3, lb-6 and lb-9. No answer: lb-10, lb-2 and 4 others.")
	p.rows("#because li", 2)
	p.rows("#members tbody tr", 13)
	p.rows("#matrix tbody tr", 10)
	p.says("#maps td", "100 of 150")
	p.says("#maps td", "lb-3, lb-6 and 48 others are down; lb-10, lb-20 and 8 others lack entries")
	if got, want := p.text("#zone-list p"), []string{"east 40 alive, 10 late, 25 down", "west 49 alive, 25 down", "no zone 1 alive"}; !slices.Equal(got, want) {
		t.Errorf("zones %q, want %q", got, want)
	}
	p.until(`(e => e.scrollWidth <= e.clientWidth)(document.querySelector('#maps').parentElement)`)
	p.rows("#zone-list a.tile", 150)
	p.rows("#zone-list a.down", 50)
	p.until(`document.querySelector('#zones').offsetHeight < innerHeight / 2`)
	p.fits()
	p.shoot("large")
	p.follow("#zone-list a.late", "!")
	p.says("#member-why", "lb-10 lacks 10 of the entries in map flows")
	p.follow("#trail a", "Cluster")
	p.do(chromedp.Click(chromedp.CSS("#all")))
	p.rows("#members tbody tr", 150)
	p.says("#members td", "[2001:db8::95]:7946")
	p.rows("#matrix tbody tr", 10)
	p.quiet(origin)
}

// TestPageOfFiveThousand: no view asks more than a few members by itself, and a member is found by its name.
func TestPageOfFiveThousand(t *testing.T) {
	a := &agentFake{status: fake.Large(5000), views: []node.View{{Node: "lb-1", Self: true}}}
	e, copies := entryOf("lb-2", "0102", time.Second), []node.Copy{{Node: "lb-1", Self: true}}
	for _, m := range a.status.Members[1:] {
		if m.State == "alive" {
			copies = append(copies, node.Copy{Node: m.Node, Entry: &e})
		}
	}
	a.held = map[string][]node.Copy{"flows/1": copies}
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/?every=60")
	p.says("#headline", "Not in sync with 334 of 3333 reachable members")
	p.says("#because li", "lb-3 is down, last exchange at 11:59:57 (likewise lb-6, lb-9 and 1663 others)")
	advises(p, a)
	p.says("#zone-list p", "west 1,666 alive, 833 down")
	p.rows("#zone-list a.tile", 128)
	p.shoot("five-thousand")

	p.do(chromedp.SendKeys(chromedp.CSS("#find"), "LB-49"))
	p.says("#find-note", "The first 16 of 111 matches.")
	p.do(chromedp.SendKeys(chromedp.CSS("#find"), "90"))
	p.rows("#members tbody tr", 1)
	p.says("#members td", "lacks 4990 of the entries in map flows")
	p.shoot("five-thousand-found")
	p.do(chromedp.SendKeys(chromedp.CSS("#find"), "\r"))
	p.says("#member-why", "lb-4990 lacks 4990 of the entries in map flows")
	p.says("#member-facts", "[2001:db8::137e]:7946")
	eval[string](p, `location.hash = '#member=lb-4998'`)
	p.says("#member-title", "lb-4998 is down")
	p.says("#member-todo", "lb-4998 is down:")

	eval[string](p, `location.hash = '#map=flows&key=1'`)
	p.says("#story-verdict", "only when you press the button")
	p.says("#history-note", "This member's history begins at 11:00:00.")
	if asked := a.mostAsked(); asked == 0 || asked > 16 {
		t.Errorf("the page has asked %d members at once", asked)
	}
	p.do(chromedp.Click(chromedp.CSS("#ask")))
	p.says("#story-verdict", "lb-1 has nothing.")
	p.says("#story th", "3330 more")
	p.rows("#story tbody tr", 9)
	p.says("#story-age", "Asked at 12:00:")
	p.says("#story-age", "Press the button to ask again.")
	p.quiet(origin)
}

// TestPageInHiddenTab: a tab that asks nothing does not keep a verdict in its title.
func TestPageInHiddenTab(t *testing.T) {
	origin, _ := serveFake(t, wellFake(), "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/?every=0.2")
	const hide = `(Object.defineProperty(document, 'hidden', {value: %t, configurable: true}), document.dispatchEvent(new Event('visibilitychange')))`
	p.until(`document.title.startsWith('✓')`)
	eval[bool](p, fmt.Sprintf(hide, true))
	p.until(`document.title === '? mapgossip'`)
	p.says("#headline", "Last known: ")
	eval[bool](p, fmt.Sprintf(hide, false))
	p.until(`document.title.startsWith('✓') && !document.body.classList.contains('stale')`)
}

// TestPageAnnouncesVerdictOnce: while a member stays out of sync, its details change, but no live region does.
func TestPageAnnouncesVerdictOnce(t *testing.T) {
	a := sickFake()
	origin, _ := serveFake(t, a, "127.0.0.1:0")
	p := openTab(t, chromium(t), screens()[0], origin+"/?every=0.2")
	p.says("[role=status]", "Not in sync with 3 of 4")
	const announced = `[...document.querySelectorAll('[role=status], [role=alert], [aria-live]')].map(e => e.textContent).join()`
	before := eval[string](p, announced)
	a.mu.Lock()
	a.status.Members = slices.Clone(a.status.Members)
	a.status.Members[2].LastSync = fake.Now()
	a.status.Members[2].WhyNot = []string{"lacks 1809 of the entries in map flows"}
	a.mu.Unlock()
	p.says("#because li", "lb-3 lacks 1809 of the entries in map flows, last exchange at 12:00:00")
	if after := eval[string](p, announced); after != before {
		t.Errorf("a screen reader has heard\n%s\nand then hears\n%s", before, after)
	}
}
