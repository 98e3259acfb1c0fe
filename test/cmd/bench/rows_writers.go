//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/vishvananda/netlink"
)

const (
	writersList  = 20_000          // entries of the shared list
	writersScans = 5 * time.Second // scan interval of each host
	writersFor   = 30 * time.Second
	// writerPace is the time between two inserts of one host. Each insert comes with a delete.
	writerPace = 500 * time.Millisecond
)

// changeCost is what one change costs each of the other hosts, including all upkeep.
type changeCost struct {
	bytes float64 // bytes includes the headers of IP, UDP and TCP.
	cpu   time.Duration
}

// writersRow measures a cluster whose hosts all write. The yardstick is small enough for a full mesh.
func writersRow(*bench) ([]line, error) {
	few, err := writers(10)
	if err != nil {
		return nil, err
	}
	many, err := writers(40)
	if err != nil {
		return nil, err
	}
	return []line{{
		what: "40 hosts write, traffic", result: fmt.Sprintf("%.0f B for each change and host", many.bytes),
		yardstick: fmt.Sprintf("10 hosts: %.0f B", few.bytes), ratio: ratio(many.bytes, few.bytes),
	}, {
		what: "  CPU", result: each(many.cpu, 1) + " µs for each change and host",
		yardstick: "10 hosts: " + each(few.cpu, 1) + " µs", ratio: ratio(many.cpu.Seconds(), few.cpu.Seconds()),
	}}, nil
}

// writers lets so many hosts renew a shared list in turn. It fails unless all kernel maps end with
// the same entries.
func writers(hosts int) (c changeCost, err error) {
	var all []*process
	var maps []*kernelMap
	defer func() {
		for i, m := range maps {
			all[i].kill()
			err = errors.Join(err, m.close())
		}
	}()
	addresses := make([]string, hosts)
	for i := range hosts {
		m, err := newKernelMap(2 * writersList)
		if err != nil {
			return c, err
		}
		p, err := startProcess()
		if all, maps = append(all, p), append(maps, m); err == nil && i == 0 {
			err = m.update(0, writersList)
		}
		if err == nil {
			err = p.call("Agent.Start", AgentArgs{Node: fmt.Sprintf("lb-%d", i), Target: m.target(), Join: addresses[0], ScanInterval: writersScans, Exchanges: true}, &addresses[i])
		}
		if err != nil {
			return c, err
		}
		time.Sleep(writersScans / time.Duration(hosts)) // Real hosts do not all scan at the same moment.
	}
	if err := awaitCrowd(all, hosts); err != nil {
		return c, err
	}
	time.Sleep(crowdSettle)

	before, err := totalCost(all)
	if err != nil {
		return c, err
	}
	renewed, began := uint64(0), now()
	for ; now()-began < writersFor; renewed++ {
		m := maps[renewed%uint64(hosts)]
		if err := errors.Join(m.update(writersList+renewed, writersList+renewed+1), m.delete(renewed, renewed+1)); err != nil {
			return c, err
		}
		time.Sleep(began + time.Duration(renewed+1)*writerPace/time.Duration(hosts) - now())
	}
	after, err := totalCost(all)
	if err != nil {
		return c, err
	}
	copies := 2 * renewed * uint64(hosts-1)
	c = changeCost{(after.bytes - before.bytes) / float64(copies), (after.cpu - before.cpu) / time.Duration(copies)}
	for i, m := range maps {
		if _, err := await(func() (bool, error) { return m.holdsExactly(renewed, writersList+renewed) }, time.Second, time.Minute); err != nil {
			return c, fmt.Errorf("kernel map %d of %d: %w", i, hosts, err)
		}
	}
	return c, nil
}

// totalCost returns the CPU time of the processes so far, and the traffic on this network
// namespace's loopback.
func totalCost(all []*process) (c changeCost, err error) {
	lo, err := netlink.LinkByName("lo")
	if err != nil {
		return c, err
	}
	c.bytes = float64(lo.Attrs().Statistics.TxBytes)
	c.cpu, err = crowdCPU(all)
	return c, err
}

// holdsExactly reports whether the map has the elements of update(first, end), and no others.
func (k *kernelMap) holdsExactly(first, end uint64) (bool, error) {
	for n := first; n < end; n++ {
		if has, err := k.has(driven(n, end)); !has || err != nil {
			return false, err
		}
	}
	elements, err := k.elements()
	return elements == end-first, err
}
