//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/lab"
)

// A rollout starts rolloutBatch members, pauses for a second, and goes on until rolloutSize members
// run.
const rolloutSize, rolloutBatch = 150, 10

// rolloutCost is what all members of a rollout cost.
type rolloutCost struct {
	formed time.Duration // formed counts from the last start until the first and the last member see the whole cluster.
	cpu    time.Duration // cpu is the sum of all members until then.
	idle   float64       // idle is the later load of one member, in percent of a core.
}

// serfRow compares a rollout of agents with one of serf, which has the same membership protocol and
// no data.
func serfRow(*bench) ([]line, error) {
	serf, err := rollOutSerf()
	if err != nil {
		return nil, fmt.Errorf("serf: %w", err)
	}
	ours, err := rollOutAgents()
	if err != nil {
		return nil, err
	}
	start := func(c rolloutCost) string {
		return fmt.Sprintf("%.0f s, %.0f CPU seconds", c.formed.Seconds(), c.cpu.Seconds())
	}
	share := func(c rolloutCost) string { return fmt.Sprintf("%.2f %% of a core", c.idle) }
	return []line{{
		what: "150 agents form a cluster", result: start(ours), yardstick: "serf: " + start(serf), ratio: ratio(ours.cpu.Seconds(), serf.cpu.Seconds()),
		goal: "60 s, 4 times serf's CPU", met: ours.formed <= time.Minute && ours.cpu <= 4*serf.cpu,
	}, {
		what: "idle agent among 150", result: share(ours), yardstick: "serf: " + share(serf), ratio: ratio(ours.idle, serf.idle),
		goal: "twice serf's", met: ours.idle <= 2*serf.idle,
	}}, nil
}

// rollOut measures a rollout. start starts member i, and returns its process ID.
func rollOut(start func(i int) (int, error), formed func(i int) bool) (c rolloutCost, err error) {
	pids := make([]int, rolloutSize)
	for i := range pids {
		if pids[i], err = start(i); err != nil {
			return c, err
		}
		if (i+1)%rolloutBatch == 0 {
			time.Sleep(time.Second)
		}
	}
	began := now()
	for !formed(0) || !formed(rolloutSize-1) {
		if now()-began > crowdPatience {
			return c, fmt.Errorf("%d members have not formed a cluster after %v", rolloutSize, crowdPatience)
		}
		time.Sleep(time.Second)
	}
	c.formed = now() - began
	var used [3]time.Duration
	for i, pause := range []time.Duration{0, crowdSettle, crowdWatch} {
		time.Sleep(pause)
		if used[i], err = cpuOf(pids...); err != nil {
			return c, err
		}
	}
	c.cpu, c.idle = used[0], 100*(used[2]-used[1]).Seconds()/crowdWatch.Seconds()/rolloutSize
	return c, nil
}

// rollOutAgents starts agents with the default scans.
func rollOutAgents() (_ rolloutCost, err error) {
	all, addresses := make([]*process, rolloutSize), make([]string, rolloutSize)
	started := make(chan *rpc.Call, rolloutSize)
	var maps []*kernelMap
	defer func() {
		for i, m := range maps {
			all[i].kill()
			err = errors.Join(err, m.close())
		}
	}()
	return rollOut(func(i int) (int, error) {
		m, err := newKernelMap(batchEntries)
		if err != nil {
			return 0, err
		}
		maps = append(maps, m)
		if all[i], err = startProcess(); err != nil {
			return 0, err
		}
		args := AgentArgs{Node: fmt.Sprintf("lb-%d", i), Target: m.target(), Join: addresses[0], Exchanges: true}
		if i == 0 { // The others need the seed's address.
			err = all[i].call("Agent.Start", args, &addresses[i])
		} else { // An agent that fails to start keeps the cluster from forming.
			all[i].client.Go("Agent.Start", args, &addresses[i], started)
		}
		return all[i].command.Process.Pid, err
	}, func(i int) bool {
		var s node.Status
		return len(started) == rolloutSize-1 && all[i].call("Agent.Status", None{}, &s) == nil && s.InSync && len(s.Members) == rolloutSize
	})
}

// withSerf unpacks Debian's serf for the duration of use. An installation would start a service.
func withSerf(ctx context.Context, use func(program string) error) error {
	const program = "/usr/bin/serf"
	folder, err := os.MkdirTemp("", "mapgossip-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(folder)
	_, root, err := lab.Unpack(ctx, os.Stderr, folder, "serf", program)
	if err != nil {
		return err
	}
	return use(filepath.Join(root, program))
}

func rollOutSerf() (c rolloutCost, err error) {
	var all []*exec.Cmd
	defer func() {
		for _, serf := range all {
			_ = serf.Process.Kill() // It may have ended.
			_ = serf.Wait()
		}
	}()
	host := func(i int) string { return fmt.Sprintf("127.0.0.%d", i+1) }
	err = withSerf(context.Background(), func(program string) (err error) {
		c, err = rollOut(func(i int) (int, error) {
			serf := exec.Command(program, "agent", "-node", host(i), "-bind", host(i), "-rpc-addr", host(i)+":7373", "-retry-join", host(0), "-retry-interval", "1s")
			serf.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
			if err := serf.Start(); err != nil {
				return 0, err
			}
			all = append(all, serf)
			return serf.Process.Pid, nil
		}, func(i int) bool {
			out, err := exec.Command(program, "members", "-rpc-addr", host(i)+":7373").Output()
			return err == nil && bytes.Count(out, []byte("alive")) == rolloutSize
		})
		return err
	})
	return c, err
}
