package node

import (
	"bytes"
	"net"
	"os"
	"path/filepath"
	"strings"
)

// pairShown returns what shows that only one of several hosts carries the traffic at a time, or "".
func pairShown() string {
	interfaces, _ := net.Interfaces()
	if name := virtualRouter(interfaces); name != "" {
		return "interface " + name + " is that of a virtual router (VRRP)"
	}
	processes, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, process := range processes {
		if name, err := os.ReadFile(process); err == nil && strings.TrimSpace(string(name)) == "keepalived" {
			return "keepalived runs on this host"
		}
	}
	return ""
}

// virtualRouter returns an interface with the address of a virtual router (RFC 9568, section 7.3), or "".
func virtualRouter(interfaces []net.Interface) string {
	for _, i := range interfaces {
		for _, version := range []byte{1, 2} { // of IP: 4 and 6
			if bytes.HasPrefix(i.HardwareAddr, []byte{0, 0, 0x5e, 0, version}) {
				return i.Name
			}
		}
	}
	return ""
}

// askTakeover asks whether the maps are for a pair with one active host, if something shows that.
func askTakeover(all []Proposal, shown string) {
	for i := range all {
		if p := &all[i]; shown != "" && p.Shared && p.Deletes == DeletesNewest {
			p.ask("%s. If only one host at a time carries the traffic, add 'apply: takeover' to each map (docs/failover.md)", shown)
			return
		}
	}
}
