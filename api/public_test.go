package api

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/internal/operator/access"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// This file checks that no public answer has a key or a value of a map. The stories in
// public_stories_test.go put marks into maps, and provoke the findings.

const markCount = 40

// mark returns 4 bytes that are the address 203.0.113.X, and a number of at least 9 digits in both
// byte orders.
func mark(i int) []byte { return []byte{203, 0, 113, byte(16 + i)} }

// wideMark returns the mark twice, for a key or a value of 8 bytes.
func wideMark(i int) []byte { return slices.Concat(mark(i), mark(i)) }

// marks recognizes each mark in the forms in which the agent prints bytes.
type marks struct {
	texts   []string
	numbers map[float64]bool // A metric has a number as a float.
	number  *regexp.Regexp
	clean   map[string]bool // clean has the lines without a mark, because answers repeat most lines.
}

func newMarks() marks {
	m := marks{numbers: make(map[float64]bool), clean: make(map[string]bool), number: regexp.MustCompile(`\d\.\d+e\+\d+|\d{9,}`)}
	for i := range markCount {
		reversed := mark(i)
		slices.Reverse(reversed)
		for _, b := range [][]byte{mark(i), reversed} {
			spaced := fmt.Sprintf("% x", b)
			narrow := binary.BigEndian.Uint32(b)
			wide := uint64(narrow)<<32 | uint64(narrow)
			m.texts = append(m.texts, fmt.Sprintf("%x", b), spaced, strings.ReplaceAll(spaced, " ", ":"), strings.Trim(fmt.Sprint(b), "[]"),
				netip.AddrFrom4([4]byte(b)).String(), base64.StdEncoding.EncodeToString(slices.Concat(b, b[:2])), "/"+strconv.FormatUint(uint64(narrow), 36))
			for _, n := range []uint64{uint64(narrow), uint64(-narrow), wide, -wide} {
				m.numbers[float64(n)] = true
			}
		}
	}
	return m
}

// find returns the first line of text that has a mark, or "".
func (m marks) find(text string) string {
	isMarked := func(number string) bool {
		n, _ := strconv.ParseFloat(number, 64)
		return m.numbers[n]
	}
	for line := range strings.Lines(text) {
		if m.clean[line] {
			continue
		}
		hasText := slices.ContainsFunc(m.texts, func(form string) bool { return strings.Contains(line, form) })
		if hasText || slices.ContainsFunc(m.number.FindAllString(line, -1), isMarked) {
			return line
		}
		m.clean[line] = true
	}
	return ""
}

// publicQueries has the parameters that change the answer of a public route.
func publicQueries(path string) []string {
	return append([]string{""}, map[string][]string{
		"/readyz":         {"?rollout"},
		"/fitz":           {"?map=flows", "?program=1"},
		"/metrics":        {"?members=few"},
		"/v1/status":      {"?within=1s", "?flush=1"},
		"/v1/overview":    {"?member=n0"},
		"/v1/convergence": {"?member=n0&rows=0"},
	}[path]...)
}

// stage is the cluster of one story, with a visitor who is no operator.
type stage struct {
	*nodetest.Rig
	marks marks
	hosts []*nodetest.Host
	shown map[status.Code]bool // shown has the codes of the findings that the visitor has seen.

	mu  sync.Mutex
	log strings.Builder
}

// Write takes the logs of all hosts.
func (s *stage) Write(line []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.log.Write(line)
}

// host prepares one more host.
func (s *stage) host(shape mapwatch.Shape) *nodetest.Host {
	h := s.HostOf(s.Prepare(len(s.hosts), shape))
	h.Config.Logger = slog.New(slog.NewTextHandler(s, nil))
	s.hosts = append(s.hosts, h)
	return h
}

// pair prepares two hosts with the default map.
func (s *stage) pair() (a, b *nodetest.Host) {
	return s.host(mapwatch.Shape{}), s.host(mapwatch.Shape{})
}

// up starts the hosts, and gives them time to join.
func (s *stage) up(hosts ...*nodetest.Host) {
	for _, h := range hosts {
		h.Up()
	}
	nodetest.Pass(10 * time.Second)
}

// write gives a host the marked elements [from, to), as a program does.
func (s *stage) write(h *nodetest.Host, from, to int) {
	for i := from; i < to; i++ {
		nodetest.WritePadded(s.T, h.Map, wideMark(i), wideMark(markCount-1-i))
	}
}

// visitAfter lets time pass, and then sends the visitor to each route of each running host.
func (s *stage) visitAfter(d time.Duration) {
	s.T.Helper()
	nodetest.Pass(d)
	for _, m := range s.Members {
		server := NewServer(m.Node, nil, func() {}, Config{}, time.Now, slog.New(slog.DiscardHandler))
		server.nodeConfig = m.Node.Config
		server.callerOf = func(*http.Request) access.Caller { return access.Caller{UID: strangerUID, Known: true} }
		for _, h := range []http.Handler{server.Handler, server.probes.Handler} {
			for _, route := range h.(access.Router).Routes() {
				s.visit(m.Name, h, route)
			}
		}
	}
}

func (s *stage) visit(host string, h http.Handler, route access.Route) {
	s.T.Helper()
	path := strings.NewReplacer("{name}", "flows", "{file}", "agent.js", "{", "", "}", "").Replace(route.Path())
	if path == "/openapi.json" { // The answer is a large constant.
		return
	}
	for _, query := range publicQueries(path) {
		r := httptestRequest(s.T, route.Method, path+query)
		r.RemoteAddr = "127.0.0.1:99"
		w := record(h, r)
		if (w.Code == http.StatusForbidden) == (route.Level == access.Public) {
			s.T.Errorf("%s answers %s with %d", host, r.URL, w.Code)
		}
		if line := s.marks.find(fmt.Sprintln(w.Header()) + w.Body.String()); line != "" {
			s.T.Errorf("%s shows content at %s: %s", host, r.URL, line)
		}
		if path != "/v1/status" {
			continue
		}
		var status Status
		if err := json.Unmarshal(w.Body.Bytes(), &status); err != nil {
			s.T.Fatal(err)
		}
		for _, f := range status.Findings {
			s.shown[f.Code] = true
		}
	}
}

// wantLogged checks that operators find the content in a log line with this text. That also proves
// that the story has made the agent handle a mark, and that the visitor would recognize it.
func (s *stage) wantLogged(text string) {
	s.T.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for line := range strings.Lines(s.log.String()) {
		if strings.Contains(line, text) && s.marks.find(line) != "" {
			return
		}
	}
	s.T.Errorf("no line of the log has %q and a mark:\n%s", text, s.log.String())
}

// declaredCodes returns the codes of all findings.
func declaredCodes(t *testing.T) (codes []status.Code) {
	source, err := os.ReadFile("../node/status/code.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, match := range regexp.MustCompile(`Code = "(.*?)"`).FindAllStringSubmatch(string(source), -1) {
		codes = append(codes, status.Code(match[1]))
	}
	if !slices.Contains(codes, status.CodeFirstRead) {
		t.Fatalf("code.go declares its codes in another form, so only these were found: %q", codes)
	}
	return codes
}

func TestPublicAnswersHaveNoContent(t *testing.T) {
	t.Parallel()
	shown := make(map[status.Code]bool)
	stories := publicStories()
	for name, story := range stories {
		t.Run(name, func(t *testing.T) {
			delete(stories, name)
			synctest.Test(t, func(t *testing.T) {
				story(&stage{Rig: nodetest.New(t, 1, nodetest.LAN), marks: newMarks(), shown: shown})
			})
		})
	}
	if len(stories) > 0 { // The flag -run has left stories out.
		return
	}
	for _, code := range declaredCodes(t) {
		if !shown[code] && !slices.Contains(codesWithoutEntries(), string(code)) {
			t.Errorf("no story shows the finding %q: add one to publicStories", code)
		}
	}
}
