package main

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/node"
)

// changeFixtures are changes of every kind.
func changeFixtures() []node.Change {
	local := node.Change{Entry: flowEntry(), Origin: node.OriginLocal}
	local.Kernel = nil
	by := func(w *node.Writer) node.Change {
		c := local
		c.Writer = w
		return c
	}
	gone := by(&node.Writer{Source: "program", PID: 17, Process: "curl", CPU: 3})
	gone.Deleted, gone.Value, gone.ValueText = true, "", ""
	evicted := gone
	evicted.Evicted, evicted.Lost = true, 1
	remote, relayed := local, local
	remote.Origin, remote.From, remote.LagMS = node.OriginRemote, "lb-2", 1.25
	relayed.Origin, relayed.From, relayed.LagMS, relayed.Lost = node.OriginRemote, "lb-3", 2500, 12
	return []node.Change{
		by(&node.Writer{Source: "syscall", PID: 4711, Process: "bpftool", CPU: 0}),
		by(&node.Writer{Source: "interrupt", PID: 18, Process: "ksoftirqd/1", CPU: 1}),
		by(&node.Writer{Source: "program", CPU: 12}),
		gone, evicted, by(nil), remote, relayed,
	}
}

// TestWatchAgent: watch prints a line for each change, and reports that the agent hung
// up.
func TestWatchAgent(t *testing.T) {
	var data []string
	at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/v1/maps/flows/watch" {
			t.Errorf("asked for %s", r.URL)
		}
		fmt.Fprint(w, ": ping\n\nevent: other\ndata: {}\n\n")
		for _, line := range data {
			fmt.Fprintf(w, "event: change\ndata: %s\n\n: ping\n\n", line)
		}
	}))
	for _, c := range changeFixtures() {
		data = append(data, strings.TrimSpace(text(t, c)))
	}
	stderr := "mapgossip: 1 change was skipped here: they came too fast to print\n" +
		"mapgossip: 12 changes were skipped here: they came too fast to print\n" +
		"mapgossip: the agent at " + at + " hung up: is it just stopping?\n"
	r := invoke(t, nil, "watch", "flows", "--http", at)
	golden(t, "watch.txt", r.stdout)
	wantResult(t, r, result{1, r.stdout, stderr})
	wantResult(t, invoke(t, nil, "watch", "flows", "--http", at, "-o", "json"), result{1, strings.Join(data, "\n") + "\n", stderr})
}

// TestWatchEndsBySignal: the end by a signal is no failure.
func TestWatchEndsBySignal(t *testing.T) {
	asked := make(chan struct{}, 1)
	at := agentAt(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		asked <- struct{}{}
		<-r.Context().Done()
	}))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	where, err := api.ParseEndpoint(at)
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	go func() {
		ended <- watchAgent(ctx, &types{agent: api.Client{At: []api.Endpoint{where}}, mapName: "flows"}, newChangePrinter(&out, &out, "table", false))
	}()
	<-asked
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// onHost runs watchHost on a map of a fake kernel while act writes, and returns what it
// printed. The clock of the bubble stands still unless act sleeps.
func onHost(t *testing.T, limit mapwatch.Mode, format string, act func(k *fake.Kernel, m *fake.Map)) (stdout, stderr string, err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		k := fake.NewKernel(nil)
		defer k.Close()
		if limit != mapwatch.ModeFexit {
			k.LimitCapture(limit, "this host refuses trampolines")
		}
		m := k.AddMap(mapwatch.Shape{Target: "/pins/flows", Type: mapwatch.TypeHash, KeyBytes: 2, ValueBytes: 1, MaxEntries: 8})
		must(t, m.Write([]byte{9, 9}, []byte{9}, 0))
		ctx, cancel := context.WithCancel(t.Context())
		var out, talk strings.Builder
		ended := make(chan error, 1)
		go func() { ended <- watchHost(ctx, k, "/pins/flows", newChangePrinter(&out, &talk, format, false)) }()
		synctest.Wait()
		act(k, m)
		time.Sleep(time.Second / 10) // of the bubble: records wait a moment for company
		cancel()
		err = <-ended
		stdout, stderr = out.String(), talk.String()
	})
	return stdout, stderr, err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestWatchHostByHooks(t *testing.T) {
	act := func(_ *fake.Kernel, m *fake.Map) {
		must(t, m.Write([]byte{0, 1}, []byte{1}, 3))
		must(t, m.Write([]byte{9, 9}, []byte{2}, 0))
		must(t, m.Remove([]byte{0, 1}, 1))
	}
	for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeFentry} {
		reason := ""
		if mode != mapwatch.ModeFexit {
			reason = ", because this host refuses trampolines"
		}
		stdout, stderr, err := onHost(t, mode, "json", act)
		if err != nil {
			t.Fatal(err)
		}
		want := "mapgossip: /pins/flows: hash, id 1, key 2 bytes, value 1 byte, at most 8 entries\nmapgossip: captured by " + string(mode) + reason + "\n"
		if stderr != want {
			t.Errorf("%s: stderr %q, want %q", mode, stderr, want)
		}
		golden(t, "watch-host-"+string(mode)+".json", stdout)
	}
	stdout, _, err := onHost(t, mapwatch.ModeFexit, "table", act)
	must(t, err)
	golden(t, "watch-host.txt", stdout)
}

func TestWatchHostByComparing(t *testing.T) {
	stdout, stderr, err := onHost(t, mapwatch.ModeScan, "table", func(_ *fake.Kernel, m *fake.Map) {
		must(t, m.Write([]byte{0, 1}, []byte{1}, 0))
		must(t, m.Write([]byte{0, 2}, []byte{1}, 0))
		time.Sleep(hostLook)
		synctest.Wait()
		must(t, m.Poke([]byte{0, 1}, []byte{7}))
		must(t, m.Remove([]byte{9, 9}, 0))
		time.Sleep(hostLook)
	})
	must(t, err)
	golden(t, "watch-host-compared.txt", stdout)
	if !strings.Contains(stderr, "compared each 1s, because this host refuses trampolines\nmapgossip: this way the writer stays unknown") {
		t.Errorf("stderr %q", stderr)
	}
}

// TestWatchHostSilent: watch ends when the kernel stops calling the hooks. The next one compares.
func TestWatchHostSilent(t *testing.T) {
	_, _, err := onHost(t, mapwatch.ModeFexit, "table", func(k *fake.Kernel, _ *fake.Map) {
		k.SilenceHooks("kernel.ftrace_enabled is 0")
		time.Sleep(2 * hostLook)
	})
	if err == nil || !strings.Contains(err.Error(), "kernel.ftrace_enabled is 0; watch again") || exitCode(err) != exitFailed {
		t.Errorf("%v", err)
	}
}

// TestWatchHostLoses: watch reports how many changes it lost, and ends when a program
// replaces the map.
func TestWatchHostLoses(t *testing.T) {
	_, stderr, err := onHost(t, mapwatch.ModeFexit, "table", func(k *fake.Kernel, m *fake.Map) {
		m.Lose(2, fake.Dropped)
		for i := range 3 {
			must(t, m.Write([]byte{1, byte(i)}, []byte{1}, 0))
		}
		synctest.Wait()
		k.AddMap(m.Shape())
		time.Sleep(2 * hostLook)
	})
	if !strings.Contains(stderr, "2 changes were skipped here") {
		t.Errorf("stderr %q", stderr)
	}
	if err == nil || !strings.Contains(err.Error(), "watch again to follow what is there then") || exitCode(err) != exitFailed {
		t.Errorf("%v", err)
	}
	if err := watchHost(t.Context(), fake.NewKernel(nil), "/pins/none", newChangePrinter(nil, nil, "table", false)); exitCode(err) != exitUsage {
		t.Errorf("no map: %v", err)
	}
}
