//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node"
)

// firewalls installs a firewall on both hosts, and replicates its state if asked to.
type firewalls func(t *topology, replicate bool) (replicator, error)

// replicator has the daemons of both hosts. It is zero without replication.
type replicator struct {
	processes [2]*os.Process
	capture   string // an agent's capture mode
}

// bpfFirewalls installs bpf/firewall.bpf.c, and agents with the default configuration.
func bpfFirewalls(t *topology, replicate bool) (replicator, error) {
	return scannedFirewalls(t, replicate, 0)
}

// scannedFirewalls is bpfFirewalls with a scan interval. 0 is the default, which permits quick scans.
func scannedFirewalls(t *topology, replicate bool, scans time.Duration) (replicator, error) {
	var agents [2]*process
	var seed string
	for i, host := range t.hosts {
		if err := host.do(func() error {
			target, err := attachFirewall(t)
			if err != nil || !replicate {
				return err
			}
			if agents[i], err = startProcess(); err != nil {
				return err
			}
			t.onClose(agents[i].kill)
			args := AgentArgs{Node: fmt.Sprint("host", i), Bind: syncAddress(i), Target: target, Join: seed, ScanInterval: scans, Exchanges: true}
			return agents[i].call("Agent.Start", args, &seed)
		}); err != nil {
			return replicator{}, err
		}
	}
	if !replicate {
		return replicator{}, nil
	}
	active := agents[activeHost]
	if err := (&flow{pair: pair{active, agents[backupHost]}}).awaitSync(); err != nil {
		return replicator{}, err
	}
	var status node.Status
	if err := active.call("Agent.Status", None{}, &status); err != nil {
		return replicator{}, err
	}
	return replicator{[2]*os.Process{agents[0].command.Process, agents[1].command.Process}, status.Maps[0].Capture}, nil
}

// attachFirewall attaches the programs in the current namespace, and returns their map as an
// agent's target.
func attachFirewall(t *topology) (target string, err error) {
	var objects firewallObjects
	if err := loadFirewallObjects(&objects, nil); err != nil {
		return "", fmt.Errorf("load the firewall: %w", err)
	}
	t.onClose(func() { _ = objects.Close() })
	for name, program := range map[string]*ebpf.Program{"inside": objects.FromInside, "outside": objects.FromOutside} {
		device, err := net.InterfaceByName(name)
		if err != nil {
			return "", fmt.Errorf("find interface %s: %w", name, err)
		}
		attached, err := link.AttachTCX(link.TCXOptions{Interface: device.Index, Program: program, Attach: ebpf.AttachTCXIngress})
		if err != nil {
			return "", fmt.Errorf("attach the firewall, which needs Linux 6.6: %w", err)
		}
		t.onClose(func() { _ = attached.Close() })
	}
	info, err := objects.Connections.Info()
	if err != nil {
		return "", fmt.Errorf("query the firewall's map: %w", err)
	}
	id, _ := info.ID() // every kernel with TCX has IDs
	return fmt.Sprintf("id:%d", id), nil
}

// netfilterRules is the policy of bpf/firewall.bpf.c for the kernel's own tracker.
const netfilterRules = `table inet firewall {
	chain forward {
		type filter hook forward priority 0;
		iifname "outside" ct state new drop
		ct state invalid drop
	}
}`

// netfilterFirewalls installs netfilterRules and conntrackd.
func netfilterFirewalls(t *topology, replicate bool) (replicator, error) {
	var daemons [2]*os.Process
	for i, host := range t.hosts {
		// A loose tracker adopts connections in midstream, and would need no replication.
		err := errors.Join(host.nft(netfilterRules), host.sysctl("netfilter/nf_conntrack_tcp_loose", "0"))
		if err == nil && replicate {
			daemons[i], err = startConntrackd(t, i)
		}
		if err != nil {
			return replicator{}, err
		}
	}
	return replicator{processes: daemons}, nil
}

// startConntrackd returns when a host's conntrackd answers on its control socket.
func startConntrackd(t *topology, host int) (*os.Process, error) {
	folder, err := os.MkdirTemp("", "mapgossip-bench-")
	if err != nil {
		return nil, err
	}
	t.onClose(func() { _ = os.RemoveAll(folder) })
	argv, err := conntrackdCommand(context.Background(), folder)
	if err != nil {
		return nil, err
	}
	config := filepath.Join(folder, "config")
	if err := os.WriteFile(config, fmt.Appendf(nil, conntrackdConfig, syncAddress(host), syncAddress(1-host), "sync", folder), 0o600); err != nil {
		return nil, err
	}
	argv = append(argv, "-C", config)
	c := exec.Command(argv[0], argv[1:]...)
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	if err := t.hosts[host].do(c.Start); err != nil {
		return nil, fmt.Errorf("start conntrackd: %w", err)
	}
	t.onClose(func() {
		_ = c.Process.Kill()
		_ = c.Wait() // it was killed
	})
	answers := func() (bool, error) { return t.hosts[host].run("", append(slices.Clip(argv), "-s")...) == nil, nil }
	if _, err := await(answers, 10*pollTime, time.Minute); err != nil {
		log, _ := os.ReadFile(filepath.Join(folder, "log"))
		return nil, fmt.Errorf("conntrackd did not answer within a minute; see its log: %s", log)
	}
	return c.Process, nil
}
