//go:build linux

package main

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"github.com/vishvananda/netns"
)

// namespace is a network namespace. It has no name, so it cannot outlive this process and its children.
type namespace struct{ handle netns.NsHandle }

func newNamespace() (n namespace, err error) {
	err = onLockedThread(func() (err error) {
		if n.handle, err = netns.New(); err != nil {
			return fmt.Errorf("create a network namespace: %w", err)
		}
		return nil
	})
	return n, err
}

// onLockedThread calls f, and then restores the thread's network namespace. Discarding the thread
// instead would send Pdeathsig to the processes that the thread has started.
func onLockedThread(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	home, err := netns.Get()
	if err != nil {
		return fmt.Errorf("open the current network namespace: %w", err)
	}
	defer home.Close()
	err = f()
	if err := netns.Set(home); err != nil {
		panic(fmt.Sprintf("restore a thread's network namespace: %v", err)) // no goroutine may use the thread now
	}
	return err
}

// do calls f in the namespace. The sockets and processes that f creates stay in the namespace.
func (n namespace) do(f func() error) error {
	return onLockedThread(func() error {
		if err := netns.Set(n.handle); err != nil {
			return fmt.Errorf("enter a network namespace: %w", err)
		}
		return f()
	})
}

// path names the namespace for other processes.
func (n namespace) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), int(n.handle)) }

// sysctl writes a setting below /proc/sys/net.
func (n namespace) sysctl(name, value string) error {
	return n.do(func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) })
}

// ip runs each line as a command of ip(8).
func (n namespace) ip(lines string, args ...any) error {
	return n.run(fmt.Sprintf(lines, args...), "ip", "-batch", "-")
}

// nft adds a ruleset in one transaction.
func (n namespace) nft(ruleset string) error { return n.run(ruleset, "nft", "-f", "-") }

func (n namespace) run(input string, argv ...string) error {
	return n.do(func() error {
		c := exec.Command(argv[0], argv[1:]...)
		c.Stdin = strings.NewReader(input + "\n")
		if out, err := c.CombinedOutput(); err != nil {
			return fmt.Errorf("%s %q: %w: %s", argv[0], input, err, out)
		}
		return nil
	})
}

// connect joins an interface of n, with the address SUBNET.1, to an interface of peer, with SUBNET.2.
func (n namespace) connect(name string, peer namespace, peerName, subnet string) error {
	const configure = "address add %[2]s/24 dev %[1]s\nlink set %[1]s up"
	if err := n.ip("link add %[1]s type veth peer name %[3]s netns %[4]s\n"+configure, name, subnet+".1", peerName, peer.path()); err != nil {
		return err
	}
	return peer.ip(configure, peerName, subnet+".2")
}
