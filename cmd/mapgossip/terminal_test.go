package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/api/fake"
	"github.com/mapgossip/mapgossip/node"
)

// terminal returns a file that is a terminal, and a function that returns what it shows.
func terminal(t *testing.T) (tty *os.File, shown func() string) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	number, err := unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	tty, err = os.OpenFile(fmt.Sprintf("/dev/pts/%d", number), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { tty.Close(); master.Close() })
	return tty, func() string {
		const end = "the end"
		fmt.Fprint(tty, end)
		var all []byte
		for part := make([]byte, 4096); !bytes.HasSuffix(all, []byte(end)); {
			n, err := master.Read(part)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, part[:n]...)
		}
		return strings.ReplaceAll(strings.TrimSuffix(string(all), end), "\r\n", "\n")
	}
}

// TestColours: only a terminal gets colours, unless the environment forbids them. They do
// not change the alignment.
func TestColours(t *testing.T) {
	at := agentAt(t, newMux(fake.Node{State: fake.Sick()}))
	plain := invoke(t, nil, "status", "--wide=false", "--http", at).stdout
	for env, want := range map[string]bool{"": true, "NO_COLOR=1": false, "TERM=dumb": false} {
		tty, shown := terminal(t)
		ended := make(chan int, 1)
		go func() {
			ended <- run(t.Context(), []string{"status", "--http", at}, []string{env}, testPlaces(), tty, os.Stderr)
		}()
		if code := <-ended; code != 1 {
			t.Errorf("code %d, want that of a cluster that is not in sync", code)
		}
		text := shown()
		if strings.Contains(text, "\x1b[31m") != want {
			t.Errorf("%q: colours %v, want %v:\n%s", env, !want, want, text)
		}
		for _, code := range []string{"0", "1", "2", "31", "32", "33"} {
			text = strings.ReplaceAll(text, "\x1b["+code+"m", "")
		}
		if text != plain {
			t.Errorf("%q: without colours:\n%s\nwant:\n%s", env, text, plain)
		}
	}
}

func TestProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var shown bytes.Buffer
		stop := progress(&shown, true, elapsed("short"))
		time.Sleep(progressAfter - 1)
		stop()
		stop = progress(&shown, false, elapsed("no terminal"))
		time.Sleep(time.Hour)
		stop()
		if shown.Len() > 0 {
			t.Errorf("%q, want nothing", &shown)
		}
		stop = progress(&shown, true, elapsed("scanning flows"))
		time.Sleep(progressAfter + progressEvery + 1)
		stop()
		stop()
		if want := eraseLine + "scanning flows, 1s" + eraseLine + "scanning flows, 1s" + eraseLine; shown.String() != want {
			t.Errorf("%q, want %q", &shown, want)
		}
	})
	for want, got := range map[string]string{"5 of 20 entries (25%)": share(5, 20), "1 entry": share(1, 0), "0 of 1 entry (0%)": share(0, 1), "21 entries": share(21, 20), "3 entries": share(3, 0)} {
		if got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// TestColumns: few of the rows are held. A wide cell moves the columns after it.
func TestColumns(t *testing.T) {
	var out bytes.Buffer
	c := columns{w: &out, hold: 2}
	for _, row := range [][]string{{"A", "B", "C"}, {"wide", "x", ""}, {"a", palette(true).bad("red"), "c"}, {"much wider", "y", "c"}, {"a", "y", "c"}} {
		if err := c.row(row...); err != nil {
			t.Fatal(err)
		}
		if len(c.held) > 2 {
			t.Errorf("%d rows are held", len(c.held))
		}
	}
	want := "A     B    C\nwide  x\na     \x1b[31mred\x1b[0m  c\nmuch wider  y    c\na           y    c\n"
	if out.String() != want {
		t.Errorf("%q\nwant %q", out.String(), want)
	}
	if got := abridged(strings.Repeat("é", widestValue+1)); visible(got) != widestValue || !strings.HasSuffix(got, "é…") {
		t.Errorf("abridged to %q", got)
	}
}

// TestStatusCountsMissedMembers: on a terminal, a missed member counts for the maps that it had. A pipe counts only living members.
func TestStatusCountsMissedMembers(t *testing.T) {
	s := fake.Well()
	s.Maps = []node.MapStatus{{Name: "flows", Members: 2, MembersAlive: 2, Expected: 2}, {Name: "other", Members: 2, MembersAlive: 2, Expected: 2},
		{Name: "some", Members: 1, MembersAlive: 2, Expected: 1}}
	s.InSync, s.Members = false, append(s.Members,
		node.Member{Node: "lb-3", State: "dead", Room: []node.Room{{Map: "flows"}}},
		node.Member{Node: "lb-4", State: "left", Absent: true}, // It reported no maps, so it counts for those of all members.
		node.Member{Node: "lb-5", State: "left"})
	at := agentAt(t, newMux(fake.Node{State: s}))
	count := regexp.MustCompile(`(?m)^(?:flows|other|some) +(\d+ of \d+)`)
	check := func(where, screen, want string) {
		var counts []string
		for _, found := range count.FindAllStringSubmatch(screen, -1) {
			counts = append(counts, found[1])
		}
		if got := strings.Join(counts, ", "); got != want {
			t.Errorf("%s: %s, want %s:\n%s", where, got, want, screen)
		}
	}
	for _, args := range [][]string{{"status", "--http", at}, {"status", "--http", at, "--wide"}} {
		tty, shown := terminal(t)
		run(t.Context(), args, []string{"NO_COLOR=1"}, testPlaces(), tty, os.Stderr)
		check("terminal", shown(), "2 of 4, 2 of 3, 1 of 1")
		check("pipe", invoke(t, nil, args...).stdout, "2 of 2, 2 of 2, 1 of 1")
	}
}

// TestTerminalShowsTrueValues: a terminal gets local fields and the expiry, and a pipe keeps the released text.
func TestTerminalShowsTrueValues(t *testing.T) {
	e := node.Entry{Map: "m", Key: "07", Value: "00", ValueText: "{hits: 0}", ValueShown: "{hits: 500}", Node: "lb-1", Time: fake.Now(), Expires: fake.Now().Add(49 * time.Hour)}
	line, _ := json.Marshal(e)
	at := agentAt(t, answers{"GET /v1/maps/m": text(t, api.Map{MapStatus: node.MapStatus{Name: "m", KeyBytes: 1}}),
		"GET /v1/maps/m/entries": string(line) + "\n", "GET /v1/maps/m/entries/07": text(t, e)})
	for _, args := range [][]string{{"dump", "m", "--http", at}, {"get", "m", "07", "--http", at}} {
		tty, shown := terminal(t)
		run(t.Context(), args, []string{"NO_COLOR=1"}, testPlaces(), tty, os.Stderr)
		if screen := shown(); !regexp.MustCompile(`expires +in 2d1h`).MatchString(screen) || !strings.Contains(screen, "hits: 500") || strings.Contains(screen, "hits: 0") {
			t.Errorf("%s on a terminal:\n%s", args[0], screen)
		}
		if piped := invoke(t, nil, args...).stdout; !strings.Contains(piped, "hits: 0") || strings.Contains(piped, "expires") {
			t.Errorf("%s into a pipe:\n%s", args[0], piped)
		}
	}
}
