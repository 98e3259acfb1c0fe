package main

import (
	"bufio"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// reload changes the configuration file of an agent, and sends it a SIGHUP.
func (p *process) reload(t *testing.T, file, text, says string) {
	t.Helper()
	rewriteFile(t, file, text)
	p.hangUp(t, says)
}

// hangUp sends a SIGHUP and waits until the log says that once more.
func (p *process) hangUp(t *testing.T, says string) {
	t.Helper()
	before := strings.Count(p.Log.String(), says)
	p.Send(t, syscall.SIGHUP)
	poll.Eventually(t, patience, p.Name+" has read its files", func() error {
		if strings.Count(p.Log.String(), says) == before {
			return fmt.Errorf("its log does not say %q again", says)
		}
		return nil
	})
}

// wantConfigAdvice waits until status says that of the configuration file, or for "" until status does not name the file.
func (p *process) wantConfigAdvice(t *testing.T, text string) {
	t.Helper()
	poll.Eventually(t, patience, p.Name+" knows whether its file is in force", func() error {
		r := invoke(t, nil, "status", "--http", p.http.String())
		if r.stdout == "" || !strings.Contains(r.stdout, text) || strings.Contains(r.stdout, "the configuration file") != (text != "") {
			return fmt.Errorf("want %q: %+v", text, r)
		}
		return nil
	})
}

const (
	reloaded = "configuration reloaded"
	refused  = "nothing is reloaded"
)

// TestReload: SIGHUP puts maps, seeds and log level in force. The log names what needs a
// restart. A file with a fault changes nothing.
func TestReload(t *testing.T) {
	need.Long(t)
	t.Parallel()
	dir := need.BPFFS(t)
	flows, acl := pinMap(t, dir+"/flows", 8), pinMap(t, dir+"/acl", 8)
	theirFlows, theirACL := pinMap(t, dir+"/flows2", 8), pinMap(t, dir+"/acl2", 8)
	other := startAgent(t, "b", "--capture", "scan", "--map", "flows="+dir+"/flows2", "--map", "acl="+dir+"/acl2")
	text := "capture: scan\nmaps:\n  - target: " + dir + "/flows\n"
	file := writeFile(t, text, 0o600)
	a := startAgent(t, "a", "--config", file)
	a.wantStatus(t, "runs alone", func(s node.Status) bool { return s.Ready && len(s.Members) == 1 })

	a.wantConfigAdvice(t, "")
	rewriteFile(t, file, text+"log-level: debug\n")
	a.wantConfigAdvice(t, file+" has changed since the agent loaded it: run")

	a.reload(t, file, text+"    direction: up\nlog-levle: debug\n", refused)
	a.wantConfigAdvice(t, "the last reload failed")
	for _, want := range []string{file + `:4: map flows: direction`, file + `:5: unknown setting`, `did you mean log-level?`} {
		a.WaitLog(t, want)
	}
	a.reload(t, file, text+"  - name: other\n    target: name:other\n", refused)
	a.WaitLog(t, "this configuration needs CAP_SYS_ADMIN, which the agent dropped at its start: restart it")
	a.wantStatus(t, "is as before", func(s node.Status) bool { return s.Ready && len(s.Maps) == 1 && s.Maps[0].Error == "" })

	a.reload(t, file, text+"  - target: "+dir+"/acl\njoin: ["+other.bind+"]\nlog-level: debug\nforget-after: 30h\nmetrics: 127.0.0.1:0\nmax-clock-skew: 5000ms\n", reloaded)
	a.WaitLog(t, "a reload cannot apply (forget-after, metrics)")
	a.wantConfigAdvice(t, "(forget-after, metrics): restart")
	a.WaitLog(t, "level=DEBUG")
	for _, m := range []*ebpf.Map{flows, theirACL} {
		if err := m.Put(uint32(1), uint64(7)); err != nil {
			t.Fatal(err)
		}
	}
	wantContent(t, "the new seed got what a wrote", theirFlows, map[uint32]uint64{1: 7})
	wantContent(t, "the new map is filled", acl, map[uint32]uint64{1: 7})
	config, err := api.Client{At: []api.Endpoint{a.http}}.Config(t.Context())
	said := string(config.JSON)
	if err != nil || !strings.Contains(said, other.bind) || !strings.Contains(said, "acl="+dir+"/acl") ||
		!strings.Contains(said, `"log-level": "debug"`) || strings.Contains(said, "30h") {
		t.Errorf("/v1/config: %s, %v; want what is in force", said, err)
	}

	a.reload(t, file, text+"join: ["+other.bind+"]\n", reloaded)
	a.wantConfigAdvice(t, "")
	a.wantStatus(t, "has one map again", func(s node.Status) bool { return len(s.Maps) == 1 && s.Maps[0].Name == "flows" })
	for _, p := range []*process{a, other} {
		p.Send(t, syscall.SIGTERM)
		p.WantStopped(t)
	}
}

// TestReloadUnderLoad: programs of two hosts write all the time while both agents get other
// maps, seeds and keys. Nothing is lost.
func TestReloadUnderLoad(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const rounds = 6
	dir := need.BPFFS(t)
	pin := func(name string) *ebpf.Map {
		return pinSpec(t, filepath.Join(dir, name), &ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 1 << 16})
	}
	flows := map[string]*ebpf.Map{"a": pin("flows-a"), "b": pin("flows-b")}
	acl := map[string]*ebpf.Map{"a": pin("acl-a"), "b": pin("acl-b")}
	keys := []string{invoke(t, nil, "keygen").stdout, invoke(t, nil, "keygen").stdout}
	keyring := map[string]string{"a": writeFile(t, keys[0], 0o600), "b": writeFile(t, keys[0], 0o600)}
	config := func(name, more string) string {
		return fmt.Sprintf("keyring: %s\nmaps:\n  - name: flows\n    target: %s/flows-%s\n%s", keyring[name], dir, name, more)
	}
	withACL := func(name string) string { return fmt.Sprintf("  - name: acl\n    target: %s/acl-%s\n", dir, name) }
	files, agents := make(map[string]string), make(map[string]*process)
	agents["b"] = startAgent(t, "b", "--config", writeFile(t, config("b", withACL("b")), 0o600))
	files["a"] = writeFile(t, config("a", withACL("a")+"join: ["+agents["b"].bind+"]\n"), 0o600)
	agents["a"] = startAgent(t, "a", "--config", files["a"])
	agents["a"].wantStatus(t, "knows b", func(s node.Status) bool { return s.Ready && len(s.Members) == 2 })

	stop := make(chan struct{})
	var writing sync.WaitGroup
	written := make([]map[uint32]uint64, 3)
	for i, m := range []*ebpf.Map{flows["a"], flows["b"], acl["b"]} {
		written[i] = make(map[uint32]uint64)
		writing.Go(func() {
			for n := uint32(0); ; n++ {
				select {
				case <-stop:
					return
				case <-time.After(100 * time.Microsecond):
				}
				key, value := uint32(i)<<24|n%8192, uint64(n)
				if err := m.Put(key, value); err != nil {
					t.Error(err)
					return
				}
				written[i][key] = value
			}
		})
	}
	for round := range rounds {
		old, next := keys[round%2], keys[(round+1)%2]
		for _, ring := range []string{old + next, next + old, next} { // the steps of a rotation
			for _, name := range []string{"a", "b"} {
				agents[name].reload(t, keyring[name], ring, reloaded)
			}
		}
		agents["a"].reload(t, files["a"], config("a", ""), reloaded)
		agents["a"].reload(t, files["a"], config("a", withACL("a")+"join: ["+agents["b"].bind+"]\n"), reloaded)
	}
	close(stop)
	writing.Wait()
	all := maps.Clone(written[0])
	maps.Copy(all, written[1])
	for _, name := range []string{"a", "b"} {
		wantContent(t, "flows of "+name, flows[name], all)
		wantContent(t, "acl of "+name, acl[name], written[2])
	}
	for _, p := range agents {
		if strings.Contains(p.Log.String(), refused) {
			t.Errorf("%s refused a reload", p.Name)
		}
	}
}

// A configuration tool may reload an agent that it has just restarted.
func TestReloadDuringStart(t *testing.T) {
	file := writeFile(t, "capture: scan\nmaps:\n  - target: "+need.BPFFS(t)+"/flows\n", 0o600)
	log, stderr, err := os.Pipe()
	must(t, err)
	defer log.Close()
	a := startAgentLogging(t, stderr, nil, "a", "--config", file, "--log-level", "debug")
	must(t, stderr.Close()) // The log then ends with the agent.
	must(t, log.SetReadDeadline(time.Now().Add(patience)))
	lines := bufio.NewScanner(log)
	lines.Scan()
	a.Send(t, syscall.SIGHUP)
	for lines.Scan() {
		if strings.Contains(lines.Text(), reloaded) {
			return
		}
	}
	a.WantRunning(t)
	t.Errorf("the agent has not reloaded: %v", lines.Err())
}
