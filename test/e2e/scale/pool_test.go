//go:build e2e

package scale

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/test/hosts"
)

const seedName = "seeds.example"

// pool is the hosts of an autoscaler. Each has a subnet of its own at one router: on one switch, 30
// hosts would nearly fill the neighbour table, which all namespaces of a machine share.
type pool struct {
	t        *testing.T
	router   *hosts.Network
	seeds    string // the file that all hosts have as /etc/hosts
	launched int

	mu    sync.Mutex
	hosts []*host // that run, the oldest first
}

// host is a kernel map and the agent beside it.
type host struct {
	*hosts.Host
	number, subnet int
	m              *ebpf.Map
	client         api.Client
	written        map[uint32]uint64 // what its program has left under its own keys; guarded by pool.mu
}

func newPool(t *testing.T) *pool {
	p := &pool{t: t, router: hosts.NewNetwork(t), seeds: filepath.Join(t.TempDir(), "hosts")}
	p.router.Forward()
	return p
}

func (p *pool) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *pool) running() []*host {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.hosts)
}

// grow launches hosts with new names and empty disks, all at once. They get the lowest free
// addresses, which the seed's name lists before their agents start.
func (p *pool) grow(size int) (added []*host) {
	all := p.running()
	for subnet := 1; len(all) < size; subnet++ {
		if !slices.ContainsFunc(all, func(h *host) bool { return h.subnet == subnet }) {
			h := p.launch(subnet)
			all, added = append(all, h), append(added, h)
		}
	}
	p.list(all)
	for _, h := range added {
		h.Start()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hosts = all
	return added
}

// launch returns a new host whose agent does not run yet. Nobody tells the agent its name or address.
func (p *pool) launch(subnet int) *host {
	p.launched++
	h := &host{Host: hosts.New(p.t, fmt.Sprint("host-", p.launched)), number: p.launched, subnet: subnet, written: make(map[uint32]uint64)}
	p.router.Cable(h.Name, h.Network, "eth0", fmt.Sprint("10.0.", subnet))
	h.IP("route add default via 10.0.%d.1", subnet)
	h.m = h.NewMap("flows", 1<<14)
	h.client = api.Client{At: []api.Endpoint{{Network: "unix", Address: h.Socket()}}}
	h.Files["/etc/hosts"] = p.seeds
	h.Seed = seedName
	h.Configure("capture: scan\nmaps: [{target: " + h.Pins + "/flows}]")
	return h
}

// shrink takes the oldest hosts away with kill -9. Then the seed's name drops them.
func (p *pool) shrink(size int) {
	p.mu.Lock()
	gone := p.hosts[:len(p.hosts)-size]
	p.hosts = p.hosts[len(gone):]
	p.mu.Unlock()
	for _, h := range gone {
		p.router.IP("link delete %s", h.Name)
		h.Agent.Kill(p.t)
	}
	p.list(p.running())
}

// list sets the addresses of the seed's name.
func (p *pool) list(hosts []*host) {
	var text strings.Builder
	for _, h := range hosts {
		fmt.Fprintf(&text, "10.0.%d.2 %s\n", h.subnet, seedName)
	}
	p.check(os.WriteFile(p.seeds, []byte(text.String()), 0o600))
}
