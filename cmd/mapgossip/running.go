package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"kernel.org/pub/linux/libs/security/libcap/cap"

	"github.com/mapgossip/mapgossip/api"
)

// unit is the service that the packages install.
const unit = "mapgossip.service"

// unitDirectory is the unit's RuntimeDirectory, which exists only while the unit runs.
const unitDirectory = "/run/mapgossip"

// unitTimeout is how long systemd may take to describe the unit.
const unitTimeout = 3 * time.Second

// running is an agent that runs on this host, another process than this one.
type running struct {
	pid     string
	files   []string // links in /proc to those that it has open
	sockets []string // their inodes
}

// runningAgents finds the agents in this network: those of containers with another one have other ports.
// Without the right to see the files of other users' processes, it finds those of this user.
func runningAgents() (found []running) {
	here, _ := os.Readlink("/proc/self/ns/net")
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		text, _ := os.ReadFile(process + "/cmdline")
		args := strings.Split(string(text), "\x00")
		r := running{pid: filepath.Base(process)}
		if len(args) < 2 || args[1] != "agent" || !strings.HasPrefix(filepath.Base(args[0]), "mapgossip") || r.pid == strconv.Itoa(os.Getpid()) {
			continue
		}
		if network, _ := os.Readlink(process + "/ns/net"); network != here {
			continue
		}
		links, _ := filepath.Glob(process + "/fd/*")
		for _, link := range links {
			file, _ := os.Readlink(link)
			if inode, is := strings.CutPrefix(file, "socket:["); is {
				r.sockets = append(r.sockets, strings.TrimSuffix(inode, "]"))
			} else {
				r.files = append(r.files, link)
			}
		}
		found = append(found, r)
	}
	return found
}

// listensAt reports whether the agent listens at an address: a path, or a TCP port.
func (r running) listensAt(e api.Endpoint) bool {
	if e.Network == "unix" {
		return r.hasSocket("unix", func(row []string) (string, bool) { return row[6], row[len(row)-1] == e.Address })
	}
	port, err := strconv.ParseUint(e.Address[strings.LastIndex(e.Address, ":")+1:], 10, 16)
	listens := func(row []string) (string, bool) {
		return row[9], row[3] == "0A" && strings.HasSuffix(row[1], fmt.Sprintf(":%04X", port))
	}
	return err == nil && (r.hasSocket("tcp", listens) || r.hasSocket("tcp6", listens))
}

// hasSocket looks for a socket of the agent in a table of /proc/PID/net.
func (r running) hasSocket(table string, match func(row []string) (inode string, matches bool)) bool {
	text, _ := os.ReadFile("/proc/" + r.pid + "/net/" + table)
	for line := range strings.Lines(string(text)) {
		if row := strings.Fields(line); len(row) > 7 && (table == "unix" || len(row) > 9) {
			if inode, matches := match(row); matches && slices.Contains(r.sockets, inode) {
				return true
			}
		}
	}
	return false
}

// locks reports whether the agent uses a state directory. In a container, that of the same name can be another.
func (r running) locks(dir string) bool {
	lock, err := os.Stat(filepath.Join(dir, "lock"))
	return err == nil && slices.ContainsFunc(r.files, func(link string) bool {
		file, err := os.Stat(link)
		return err == nil && os.SameFile(file, lock)
	})
}

// awaitsDirectory reports whether e is a unix socket directly in dir, and dir does not exist yet.
func awaitsDirectory(e api.Endpoint, dir string) bool {
	_, err := os.Lstat(dir)
	return e.Network == "unix" && filepath.Dir(e.Address) == dir && os.IsNotExist(err)
}

// takeUnitRights gives up the capabilities that systemd does not grant to the agent, so that what
// is checked afterwards works there, too. It returns the names of those that are left, or "" if
// this host has no such unit. path is where to look for systemctl.
func takeUnitRights(ctx context.Context, path string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, unitTimeout)
	defer cancel()
	for _, dir := range filepath.SplitList(path) {
		text, err := exec.CommandContext(ctx, filepath.Join(dir, "systemctl"), "show", "--property=LoadState,CapabilityBoundingSet", unit).Output()
		if err != nil {
			continue
		}
		granted, loaded := "", false
		for line := range strings.Lines(string(text)) {
			line = strings.TrimSpace(line)
			loaded = loaded || line == "LoadState=loaded"
			if set, is := strings.CutPrefix(line, "CapabilityBoundingSet="); is {
				granted = set
			}
		}
		if !loaded {
			return "", nil
		}
		var kept []cap.Value
		var names []string
		for _, name := range strings.Fields(granted) {
			if v, err := cap.FromName(name); err == nil && holds(v) {
				kept, names = append(kept, v), append(names, strings.ToUpper(name))
			}
		}
		if err := unset(kept); err != nil {
			return "", fmt.Errorf("take the capabilities of %s: %w", unit, err)
		}
		if len(names) == 0 {
			return "none", nil
		}
		return strings.Join(names, " "), nil
	}
	return "", nil
}
