//go:build e2e

package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"
)

// keepBusy keeps every processor of this machine and of the hosts busy until t ends.
func keepBusy(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	t.Cleanup(func() { cancel(); group.Wait() })
	here := exec.CommandContext(ctx, shared.labmap, "spin")
	if err := here.Start(); err != nil {
		t.Fatalf("keep this machine busy: %v", err)
	}
	group.Go(func() { _ = here.Wait() }) // says that it was killed
	for _, h := range shared.hosts {
		spin := h.Command(ctx, "labmap", "spin")
		if err := spin.Start(); err != nil {
			t.Fatal(err)
		}
		group.Go(func() { _ = spin.Wait() })
	}
}

// note keeps what the test does to a host, with the time by the host's clock. It returns that time.
func (r *churnRun) note(i int, what string) time.Time {
	now := strings.TrimSpace(do(r.t, shared.hosts[i], "labmap now"))
	r.notes = append(r.notes, fmt.Sprintf("%s  %-5s  %s", now, shared.hosts[i].Name(), what))
	at, err := time.Parse(time.RFC3339Nano, now)
	if err != nil {
		r.t.Fatalf("read the clock of %s: %v", shared.hosts[i].Name(), err)
	}
	return at
}

// explain prints what there is to know of a key that is wrong: what each member
// says of it, the last writes, and what the agents said of each change. A value
// that has two versions was stamped again by the host of the second one.
func (r *churnRun) explain(t *testing.T, key string, reports [3]writerReport) {
	t.Helper()
	var b strings.Builder
	for _, a := range r.agents {
		out, err := a.host.Do(t.Context(), "mapgossip", "get", r.name(), key, "--members", "-o", "json")
		fmt.Fprintf(&b, "%s says of key %s (%v):\n%s\n", a.host.Name(), key, err, strings.TrimSpace(out))
	}
	for i, report := range reports {
		fmt.Fprintf(&b, "%s wrote, by its own clock:\n", shared.hosts[i].Name())
		for _, w := range report.History[key] {
			fmt.Fprintf(&b, "%s %q\n", w.At.Format(time.RFC3339Nano), w.Value)
		}
	}
	if r.trace != nil {
		b.WriteString(r.trace.of(key))
	}
	t.Log(b.String())
}

// trace keeps each change of a map as agents tell of it. Safe for concurrent use.
type trace struct {
	mu    sync.Mutex
	lines []string

	checked  int               // lines that restamped has looked at
	versions map[string]string // by value, the latest version that restamped has seen
}

// traceLines is how many lines a trace keeps at least, if there were so many.
const traceLines = 1 << 18

// follow adds what an agent says of a map, until the agent or t ends.
func (l *trace) follow(t *testing.T, a *agent, name string) {
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	group.Go(func() {
		for ctx.Err() == nil {
			if connected, err := l.read(ctx, a, name); connected {
				l.add(fmt.Sprintf("%s: the feed of changes ended: %v", a.host.Name(), err))
			}
			select {
			case <-a.Done():
				return
			case <-ctx.Done():
			case <-time.After(200 * time.Millisecond): // the agent may not listen yet
			}
		}
	})
	t.Cleanup(func() { cancel(); group.Wait() })
}

// read adds changes until the feed ends. connected is whether it began at all.
func (l *trace) read(ctx context.Context, a *agent, name string) (connected bool, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://127.0.0.1:7947/debug/maps/"+name+"/watch", nil)
	if err != nil {
		return false, err
	}
	response, err := a.host.HTTPClient().Do(request)
	if err != nil {
		return false, err
	}
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	for lines.Scan() {
		if data, found := bytes.CutPrefix(lines.Bytes(), []byte("data: ")); found {
			l.add(a.host.Name() + " " + string(data))
		}
	}
	return true, lines.Err()
}

func (l *trace) add(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.lines) == 2*traceLines {
		l.lines = append(l.lines[:0], l.lines[traceLines:]...)
		l.checked = max(0, l.checked-traceLines)
	}
	l.lines = append(l.lines, line)
}

// restamped returns the changes whose value had another version before. No value is
// written twice, so an agent took a value that it knew for a new write, and that
// value can win over a newer one. Each change is returned once.
func (l *trace) restamped() (found []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.versions == nil {
		l.versions = make(map[string]string)
	}
	for ; l.checked < len(l.lines); l.checked++ {
		line := l.lines[l.checked]
		_, data, _ := strings.Cut(line, " ")
		var c struct {
			Key, Value, Node, Time string
			Logical                int
		}
		if json.Unmarshal([]byte(data), &c) != nil || c.Value == "" {
			continue
		}
		version := fmt.Sprintf("%s/%d/%s", c.Time, c.Logical, c.Node)
		if before := l.versions[c.Value]; before != "" && before != version {
			found = append(found, before+", then "+line)
		}
		l.versions[c.Value] = version
	}
	return found
}

// of returns what was said of a key.
func (l *trace) of(key string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	var b strings.Builder
	for _, line := range l.lines {
		if strings.Contains(line, `"`+key+`"`) || !strings.Contains(line, "{") {
			fmt.Fprintln(&b, line)
		}
	}
	return b.String()
}
