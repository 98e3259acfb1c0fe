//go:build linux

package main

import (
	"errors"
	"fmt"
	"slices"
)

const (
	clientAddress = "10.98.0.1"
	serverAddress = "10.98.0.2"
	syncSubnet    = "10.98.30"
)

// These constants index topology.hosts.
const (
	activeHost = iota
	backupHost
)

// topology is the network of row crash. Each host has the interfaces inside, outside and sync.
//
//	client ──┬── active ──┬── server
//	         │     │      │
//	         └── backup ──┘
type topology struct {
	client, server namespace
	hosts          [2]namespace
	cleanups       []func()
}

func syncAddress(host int) string { return fmt.Sprintf("%s.%d", syncSubnet, host+1) }

// build creates the network, with routes through the active host. Call close even after an error.
func (t *topology) build() (err error) {
	for _, n := range []*namespace{&t.client, &t.server, &t.hosts[activeHost], &t.hosts[backupHost]} {
		if *n, err = newNamespace(); err != nil {
			return err
		}
		t.onClose(func() { _ = n.handle.Close() })
		if err := n.ip("link set lo up"); err != nil {
			return err
		}
	}
	for i, host := range t.hosts {
		name := fmt.Sprint("host", i)
		if err := errors.Join(
			host.sysctl("ipv4/ip_forward", "1"),
			host.connect("inside", t.client, name, fmt.Sprintf("10.98.1%d", i)),
			host.connect("outside", t.server, name, fmt.Sprintf("10.98.2%d", i)),
			host.ip("route add %s via 10.98.1%d.2\nroute add %s via 10.98.2%d.2", clientAddress, i, serverAddress, i),
		); err != nil {
			return err
		}
	}
	return errors.Join(
		t.hosts[activeHost].connect("sync", t.hosts[backupHost], "sync", syncSubnet),
		t.client.ip("address add %s dev lo", clientAddress),
		t.server.ip("address add %s dev lo", serverAddress),
		t.routeThrough(activeHost),
	)
}

// routeThrough moves both directions of the traffic to a host.
func (t *topology) routeThrough(host int) error {
	return errors.Join(
		t.server.ip("route replace %s via 10.98.2%d.1", clientAddress, host),
		t.client.ip("route replace %s via 10.98.1%d.1 src %s", serverAddress, host, clientAddress),
	)
}

// cutActive stops the active host's traffic and replication at the same instant. Setting links down
// one by one would give either of the two some milliseconds more, enough to change the result.
func (t *topology) cutActive() error {
	return t.hosts[activeHost].nft(`table inet cut {
		chain postrouting { type filter hook postrouting priority 0; drop; }
	}`)
}

// onClose registers a function for close, which calls the latest one first.
func (t *topology) onClose(cleanup func()) { t.cleanups = append(t.cleanups, cleanup) }

func (t *topology) close() {
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}
