package agent

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/mapgossip/mapgossip/api"
)

// runningAgent is another agent process on this host. The dry run of --check accepts that such a process
// holds the ports and the state directory.
type runningAgent struct {
	pid     string
	files   []string // files has the /proc/PID/fd link of each open file.
	sockets []string // sockets has the inode number of each open socket.
}

// runningAgents finds the other agents in this network namespace, since only their ports can conflict. An
// unprivileged caller finds only the agents of its own user.
func runningAgents() (found []runningAgent) {
	here, _ := os.Readlink("/proc/self/ns/net")
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		text, _ := os.ReadFile(process + "/cmdline")
		args := strings.Split(string(text), "\x00")
		r := runningAgent{pid: filepath.Base(process)}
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

// listensAt reports whether the agent listens at an address: a path, or a TCP address.
func (r runningAgent) listensAt(e api.Endpoint) bool {
	if e.Network == "unix" {
		return r.hasSocket("unix", func(row []string) (string, bool) { return row[6], row[len(row)-1] == e.Address })
	}
	wanted, err := net.ResolveTCPAddr("tcp", e.Address)
	listens := func(row []string) (string, bool) { return row[9], row[3] == "0A" && conflicts(row[1], wanted) }
	return err == nil && (r.hasSocket("tcp", listens) || r.hasSocket("tcp6", listens))
}

// conflicts reports whether a listener at an address of /proc/net/tcp or tcp6 prevents one at wanted.
func conflicts(listed string, wanted *net.TCPAddr) bool {
	words, port, _ := strings.Cut(listed, ":")
	raw, _ := hex.DecodeString(words)
	var ip net.IP
	for ; len(raw) >= 4; raw = raw[4:] { // The kernel prints each 32 bits as a number in host order.
		ip = binary.NativeEndian.AppendUint32(ip, binary.BigEndian.Uint32(raw))
	}
	hasWildcard := ip.IsUnspecified() || wanted.IP == nil || wanted.IP.IsUnspecified()
	return port == fmt.Sprintf("%04X", wanted.Port) && (hasWildcard || ip.Equal(wanted.IP))
}

// hasSocket looks for a socket of the agent in a table of /proc/PID/net.
func (r runningAgent) hasSocket(table string, match func(row []string) (inode string, matches bool)) bool {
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

// locks reports whether the agent has the lock file of a state directory open. It compares inodes, because
// the same path can name another directory in a container.
func (r runningAgent) locks(dir string) bool {
	lock, err := os.Stat(filepath.Join(dir, "lock"))
	return err == nil && slices.ContainsFunc(r.files, func(link string) bool {
		file, err := os.Stat(link)
		return err == nil && os.SameFile(file, lock)
	})
}
