package agent

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/api"
)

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
