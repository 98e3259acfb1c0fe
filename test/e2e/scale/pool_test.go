//go:build e2e

package scale

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"

	"github.com/mapgossip/mapgossip/api"
	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/need"
)

const seedName = "seeds.example"

// boot sets a host up once its interface is there, and runs the agent. Its last line is the one
// command line.
const boot = `set -e
read -r name subnet disk pins
hostname "$name"
ip link set lo up
ip link set eth0 up
ip address add "10.0.$subnet.2/24" dev eth0
ip route add default via "10.0.$subnet.1"
mount --bind ../hosts /etc/hosts
mount --bind "$disk" disk
mount --bind "$pins" pins
exec ../mapgossip agent --join ` + seedName + ` --map "flows=$PWD/pins/flows" --keyring ../keyring --state-dir disk/state --http "unix:$PWD/disk/http" --capture scan
`

// pool is the hosts of an autoscaler. Each has a subnet of its own at one router: on one switch, 30
// hosts would nearly fill the neighbour table, which all namespaces of a machine share.
type pool struct {
	t        *testing.T
	dir      string
	bpffs    string
	router   int // the ID of a process in its network
	launched int

	mu    sync.Mutex
	hosts []*host // that run, the oldest first
}

// host is a kernel map and the agent beside it.
type host struct {
	number, subnet int
	name           string
	m              *ebpf.Map
	agent          *agenttest.Agent
	client         api.Client
	written        map[uint32]uint64 // what its program has left under its own keys; guarded by pool.mu
}

func newPool(t *testing.T) *pool {
	need.Root(t)
	p := &pool{t: t, dir: t.TempDir(), bpffs: need.BPFFS(t)}
	p.check(os.Symlink(agenttest.Program(t), filepath.Join(p.dir, "mapgossip")))
	p.check(os.Symlink(agenttest.Keyring(t), filepath.Join(p.dir, "keyring")))
	for _, mountPoint := range []string{"root/disk", "root/pins"} {
		p.check(os.MkdirAll(filepath.Join(p.dir, mountPoint), 0o700))
	}
	router := exec.Command("sleep", "infinity")
	router.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	holder, err := agenttest.Launch(agenttest.Local(router))
	p.check(err)
	t.Cleanup(holder.Close)
	p.router = holder.PID
	p.atRouter("echo 1 >/proc/sys/net/ipv4/ip_forward")
	return p
}

func (p *pool) check(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func (p *pool) atRouter(format string, args ...any) {
	p.t.Helper()
	script := fmt.Sprintf(format, args...)
	if out, err := exec.Command("nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", p.router), "sh", "-ec", script).CombinedOutput(); err != nil {
		p.t.Fatalf("%s: %v: %s", script, err, out)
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
			p.launched++
			h := &host{number: p.launched, subnet: subnet, name: fmt.Sprint("host-", p.launched), written: make(map[uint32]uint64)}
			all, added = append(all, h), append(added, h)
		}
	}
	p.list(all)
	var starts []func()
	for _, h := range added {
		starts = append(starts, p.prepare(h))
	}
	for _, start := range starts {
		start()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hosts = all
	return added
}

// prepare makes a host, and returns the function that starts its agent.
func (p *pool) prepare(h *host) (start func()) {
	disk, pins := filepath.Join(p.dir, h.name), filepath.Join(p.bpffs, h.name)
	p.check(os.Mkdir(disk, 0o700))
	p.check(os.Mkdir(pins, 0o700))
	var err error
	h.m, err = ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 8, MaxEntries: 1 << 14})
	p.check(err)
	p.t.Cleanup(func() { _ = h.m.Close() })
	p.check(h.m.Pin(filepath.Join(pins, "flows")))
	endpoint, err := api.ParseEndpoint("unix:" + filepath.Join(disk, "http"))
	p.check(err)
	h.client = api.Client{At: []api.Endpoint{endpoint}}

	command := exec.Command("sh", "-c", boot)
	command.Dir = filepath.Join(p.dir, "root")
	command.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS,
		Unshareflags: syscall.CLONE_NEWNS,
		Setsid:       true, // the scheduler shares the CPUs among sessions: on a busy machine, 30 hosts would have the share of one
	}
	stdin, err := command.StdinPipe()
	p.check(err)
	h.agent = agenttest.Start(p.t, agenttest.Config{Name: h.name, Command: agenttest.Local(command)})
	p.atRouter("ip link add %[1]s up type veth peer name eth0 netns %[2]d; ip address add 10.0.%[3]d.1/24 dev %[1]s", h.name, h.agent.PID, h.subnet)
	return func() {
		_, err := fmt.Fprintln(stdin, h.name, h.subnet, disk, pins)
		p.check(err)
	}
}

// shrink takes the oldest hosts away with kill -9. Then the seed's name drops them.
func (p *pool) shrink(size int) {
	p.mu.Lock()
	gone := p.hosts[:len(p.hosts)-size]
	p.hosts = p.hosts[len(gone):]
	p.mu.Unlock()
	for _, h := range gone {
		p.atRouter("ip link delete %s", h.name)
		h.agent.Kill(p.t)
	}
	p.list(p.running())
}

// list sets the addresses of the seed's name.
func (p *pool) list(hosts []*host) {
	var text strings.Builder
	for _, h := range hosts {
		fmt.Fprintf(&text, "10.0.%d.2 %s\n", h.subnet, seedName)
	}
	p.check(os.WriteFile(filepath.Join(p.dir, "hosts"), []byte(text.String()), 0o600))
}

// elements returns the content of the host's kernel map. A delete by the agent can make a walk of
// single keys begin again, so it reads in batches.
func (h *host) elements() (map[uint32]uint64, error) {
	keys, values := make([]uint32, h.m.MaxEntries()), make([]uint64, h.m.MaxEntries())
	n, err := h.m.BatchLookup(new(ebpf.MapBatchCursor), keys, values, nil)
	if err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) { // which says that all were read
		return nil, fmt.Errorf("read the map of %s: %w", h.name, err)
	}
	elements := make(map[uint32]uint64, n)
	for i, key := range keys[:n] {
		elements[key] = values[i]
	}
	return elements, nil
}
