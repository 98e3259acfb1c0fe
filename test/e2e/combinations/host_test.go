//go:build e2e

package combinations

import (
	"context"
	"flag"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/node/status"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/hosts"
)

var otherAgent = flag.String("agent", "", "the `path` of a mapgossip to test in place of this source tree's")

// These are the hosts. Host c joins late.
const (
	a = iota
	b
	c
	hostCount
)

// names is the number of interfaces, and of rows, that each host numbers in its own way.
const names = 3

// host has interfaces and rows with numbers of its own.
type host struct {
	*hosts.Host
	id     int
	client http.Client

	mu     sync.Mutex
	status status.Status // All cells share one answer, because it describes all maps.
	readAt time.Time
}

// newHosts returns hosts on one switch, whose agents do not run yet.
func newHosts(t *testing.T) (all [hostCount]*host) {
	lan := hosts.NewLAN(t)
	for id, hours := range [hostCount]time.Duration{3, 400, 30} {
		h := &host{Host: lan.Add(string(rune('a' + id))), id: id}
		h.Uptime = hours * time.Hour
		h.Program = *otherAgent
		h.client.Transport = &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", h.Socket())
		}, MaxConnsPerHost: 8, MaxIdleConnsPerHost: 8}
		h.addNames(t)
		all[id] = h
	}
	return all
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// number returns this host's index of an interface, which is also its number of a row.
func (h *host) number(name uint64) uint64 { return 100 + 10*uint64(h.id) + name%names }

// hardwareAddress returns the bytes of an interface's address, with the first as the lowest.
func (h *host) hardwareAddress(name uint64) uint64 { return 2 | h.number(name)<<40 }

// addNames creates the interfaces, and the table of the number fields.
func (h *host) addNames(t *testing.T) {
	type row struct{ Name, Number, Used uint32 }
	byKey, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: names})
	must(t, err)
	defer byKey.Close()
	byValue, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Array, KeySize: 4, ValueSize: 12, MaxEntries: names})
	must(t, err)
	defer byValue.Close()
	for name := range uint64(names) {
		number := uint32(h.number(name))
		h.IP("link add if%d index %d address 02:00:00:00:00:%02[2]x type bridge", name, number)
		must(t, byKey.Put(number, uint32(name+1)))
		must(t, byValue.Put(uint32(name), row{uint32(name + 1), number, 1}))
	}
	must(t, byKey.Pin(h.Pins+"/rows_value"))
	must(t, byValue.Pin(h.Pins+"/rows_key"))
}

// configure gives the agent the maps of some runs.
func (h *host) configure(runs []*run) {
	text := "capture: " + agenttest.Capture() + "\n"
	if agenttest.Hooks() { // By default, each write in place would take 30 s.
		text += "scan-interval: 2s\n"
	}
	text += "maps:\n"
	for _, r := range runs {
		text += r.items(h)
	}
	h.Configure(text)
}

func (h *host) runs() bool { return h.Agent != nil && !h.Agent.Ended() }

// scan returns when the agent has read a map.
func (h *host) scan(name string) error {
	response, err := h.client.Post("http://localhost/v1/maps/"+name+"/scan", "application/json", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("scan on %s: %s", h.Name, response.Status)
	}
	return nil
}

// recentStatus returns a status that the agent has given within the last second.
func (h *host) recentStatus() (status.Status, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Since(h.readAt) > time.Second {
		var s status.Status
		if err := h.Agent.Get("/v1/status", &s); err != nil {
			return s, err
		}
		h.status, h.readAt = s, time.Now()
	}
	return h.status, nil
}
