//go:build e2e

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/test/agenttest"
	"github.com/mapgossip/mapgossip/test/lab"
	"github.com/mapgossip/mapgossip/test/poll"
)

const xdpFilterAgent = `join: [alpha]
cluster: %s
sync-interval: 1s
maps:
  - target: /sys/fs/bpf/xdp-filter/filter_ipv4
    profile: xdp-filter
  - target: /sys/fs/bpf/xdp-filter/filter_ports
    profile: xdp-filter
`

const xdpFilter = "/lab/xdp-filter/loader --library-path /lab/xdp-filter /lab/xdp-filter/xdp-filter "

// TestXDPFilter runs Debian's xdp-filter as it is on all hosts. Who is blocked on one of them is
// blocked on all, on every CPU, and so are ports. Who is unblocked gets answers again. All the time,
// the filters count the packets of the same clients in the same values.
func TestXDPFilter(t *testing.T) {
	const server = ":5300"
	program, root := unpackDebian(t, "xdp-tools", "/usr/sbin/xdp-filter")
	client := shared.hosts[gamma]
	var agents []*agent
	for _, h := range shared.hosts {
		startXDPFilter(t, h, program, root)
		write(t, h, "/lab/xdp-filter.yaml", fmt.Sprintf(xdpFilterAgent, clusterName(t)))
		agents = append(agents, startAgent(t, h, "--config /lab/xdp-filter.yaml"))
	}
	for _, a := range agents {
		a.WaitReady(t)
	}
	addresses := moreAddresses(t, client, 6)
	var logs []*agenttest.Log
	for _, h := range shared.hosts[:2] {
		answers := h.Command(t.Context(), "labmap", "answer", h.Addr().String()+server)
		if err := answers.Start(); err != nil {
			t.Fatal(err)
		}
		log, err := asks(t.Context(), h, 50, addresses)
		if err != nil {
			t.Fatal(err)
		}
		logs = append(logs, log)
	}
	// now waits until both servers answer these clients, or ignore them.
	now := func(clients []string, what string) {
		t.Helper()
		for _, c := range clients {
			for i, h := range shared.hosts[:2] {
				poll.Eventually(t, timeLeft(t), fmt.Sprintf("%s is %s by %s", c, what, h.Name()), func() error {
					return poll.Want(strings.HasSuffix(saidOf(logs[i], c), what), logs[i].String())
				})
			}
		}
	}
	now(addresses, "answered")
	blocked := addresses[:4]
	for round := range 4 {
		blocking, unblocking := shared.hosts[round%3], shared.hosts[(round+1)%3]
		for _, c := range blocked {
			do(t, blocking, xdpFilter+"ip %s --mode src", c)
		}
		for _, h := range shared.hosts {
			for _, c := range blocked {
				poll.Eventually(t, timeLeft(t), fmt.Sprintf("%s blocks %s on every CPU", h.Name(), c), func() error {
					cpus := ruleOf(t, h, c)
					return poll.Want(len(cpus) > 1 && !slices.ContainsFunc(cpus, func(v uint64) bool { return v&63 != 1 }), fmt.Sprintf("%#x", cpus)) // MAP_FLAG_SRC
				})
			}
		}
		now(blocked, "ignored")
		for cpu := range 2 { // each handles all packets for a while
			for _, h := range shared.hosts[:2] {
				before := ruleOf(t, h, blocked[0])[cpu] >> 6
				write(t, h, "/sys/class/net/eth0/queues/rx-0/rps_cpus", fmt.Sprint(1<<cpu))
				poll.Eventually(t, timeLeft(t), fmt.Sprintf("CPU %d of %s drops packets", cpu, h.Name()), func() error {
					cpus := ruleOf(t, h, blocked[0])
					return poll.Want(cpus[cpu]>>6 > before+20, fmt.Sprintf("%#x", cpus))
				})
			}
			now(blocked, "ignored")
		}
		for _, c := range blocked {
			do(t, unblocking, xdpFilter+"ip %s --mode src --remove", c)
		}
		for _, h := range shared.hosts {
			for _, c := range blocked {
				poll.Eventually(t, timeLeft(t), fmt.Sprintf("%s no longer blocks %s", h.Name(), c), func() error {
					cpus := ruleOf(t, h, c)
					return poll.Want(cpus == nil, fmt.Sprintf("%#x", cpus))
				})
			}
		}
		now(addresses, "answered")
		t.Logf("blocked on %s and unblocked on %s: %s", blocking.Name(), unblocking.Name(), strings.Join(blocked, " "))
	}
	do(t, shared.hosts[beta], xdpFilter+"port 5300 --mode dst --proto udp")
	now(addresses, "ignored")
	do(t, shared.hosts[alpha], xdpFilter+"port 5300 --mode dst --proto udp --remove")
	now(addresses, "answered")
}

// saidOf returns what asks has printed of one client.
func saidOf(log *agenttest.Log, client string) string {
	var own []string
	for line := range strings.Lines(log.String()) {
		if address, what, _ := strings.Cut(strings.TrimSpace(line), " "); address == client {
			own = append(own, what)
		}
	}
	return strings.Join(own, " ")
}

// ruleOf returns what each CPU of a host has for an address; nil: it is not there.
func ruleOf(t *testing.T, h *lab.Host, address string) (values []uint64) {
	t.Helper()
	ip := netip.MustParseAddr(address).As4()
	type element struct {
		Key    []string
		Values []struct{ Value []string }
	}
	var elements []element
	out := do(t, h, "bpftool -j map dump pinned /sys/fs/bpf/xdp-filter/filter_ipv4")
	if err := json.Unmarshal([]byte(out), &elements); err != nil {
		t.Fatalf("%s has %s: %v", h.Name(), out, err)
	}
	key := fmt.Sprintf("0x%02x 0x%02x 0x%02x 0x%02x", ip[0], ip[1], ip[2], ip[3])
	at := slices.IndexFunc(elements, func(e element) bool { return strings.Join(e.Key, " ") == key })
	if at < 0 {
		return nil
	}
	for _, cpu := range elements[at].Values {
		var value uint64
		for i, text := range cpu.Value {
			var b uint64
			if _, err := fmt.Sscanf(text, "0x%x", &b); err != nil {
				t.Fatal(err)
			}
			value |= b << (8 * i)
		}
		values = append(values, value)
	}
	return values
}

// startXDPFilter loads the filter on a host until t ends.
func startXDPFilter(t *testing.T, h *lab.Host, program, root string) {
	t.Helper()
	copyFolder(t, h, program, "/lab/xdp-filter")
	const pattern = "/usr/lib/*/bpf/xdpfilt*.o"
	objects, err := filepath.Glob(root + pattern)
	if len(objects) == 0 { // The objects come with a library, which is not unpacked if this machine has it.
		objects, err = filepath.Glob(pattern)
	}
	if err != nil || len(objects) == 0 {
		t.Fatalf("xdp-tools has %d BPF objects: %v", len(objects), err)
	}
	folder := filepath.Dir(objects[0])
	copyFolder(t, h, folder, strings.TrimPrefix(folder, root))
	do(t, h, xdpFilter+"load eth0 --mode skb --features ipv4,udp")
	t.Cleanup(func() {
		if _, err := h.Do(context.Background(), strings.Fields(xdpFilter+"unload eth0")...); err != nil {
			t.Error(err)
		}
	})
}
