//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/test/lab"
)

const (
	conntrackdProgram = "/usr/sbin/conntrackd"
	udpTimeout        = "/proc/sys/net/netfilter/nf_conntrack_udp_timeout" // of this network namespace
	conntrackdOffer   = time.Second                                        // for so long each rate of new flows is offered
	conntrackdLate    = time.Second                                        // a flow that is not there after this is lost
)

// conntrackdConfig has %s for its address, that of the other host, its interface and its folder.
// These are the settings of Debian's example for a firewall whose flows the other one has in its
// kernel at once, with larger buffers.
const conntrackdConfig = `Sync {
  Mode FTFW {
    DisableExternalCache On
    ResendQueueSize 131072
  }
  UDP {
    IPv4_address %s
    IPv4_Destination_Address %s
    Port 3780
    Interface %s
    SndSocketBuffer 24985600
    RcvSocketBuffer 24985600
    Checksum on
  }
}
General {
  HashSize 262144
  HashLimit 1048576
  LogFile %[4]s/log
  LockFile %[4]s/lock
  UNIX {
    Path %[4]s/control
  }
  NetlinkBufferSize 20971520
  NetlinkBufferSizeMaxGrowth 83886080
}
`

// tracking is two network namespaces whose kernels track connections: this process's own and
// another one. A conntrackd in each keeps them the same.
type tracking struct {
	folder  string
	own     namespace
	other   namespace
	daemons []*exec.Cmd
	packets *net.UDPConn
	sent    uint32
	counts  *os.File        // of the kernel's tracker there
	flows   *netlink.Handle // likewise
}

// conntrackdCommand returns the command for the machine's conntrackd. If there is none, it unpacks
// Debian's in folder.
func conntrackdCommand(ctx context.Context, folder string) ([]string, error) {
	if _, err := os.Stat(conntrackdProgram); err == nil {
		return []string{conntrackdProgram}, nil
	}
	program, _, err := lab.Unpack(ctx, os.Stderr, folder, "conntrackd", conntrackdProgram)
	return []string{filepath.Join(program, "loader"), "--library-path", program, filepath.Join(program, "conntrackd")}, err
}

// startTracking starts conntrackd in both namespaces. close ends what was started also after an
// error.
func startTracking() (t *tracking, err error) {
	t = &tracking{}
	if t.folder, err = os.MkdirTemp("", "mapgossip-bench-"); err != nil {
		return t, err
	}
	daemon, err := conntrackdCommand(context.Background(), t.folder)
	if err != nil {
		return t, err
	}
	if t.own.handle, err = netns.Get(); err != nil {
		return t, err
	}
	if t.other, err = newNamespace(); err != nil {
		return t, err
	}
	err = errors.Join(
		t.own.connect("here", t.other, "there", "10.99.0"),
		t.own.ip("route add 100.64.0.0/10 via 10.99.0.2"), // New flows go there, where nobody answers.
		t.own.nft("table inet bench {\nchain output {\ntype filter hook output priority 0\nct state new accept\n}\n}"),
		t.other.sysctl("netfilter/nf_conntrack_timestamp", "1"),
	)
	if err != nil {
		return t, err
	}
	// Flows are counted, so none may end.
	if err := os.WriteFile(udpTimeout, []byte("3600"), 0); err != nil {
		return t, err
	}
	for i, at := range []struct{ address, other, device string }{{"10.99.0.1", "10.99.0.2", "here"}, {"10.99.0.2", "10.99.0.1", "there"}} {
		own := filepath.Join(t.folder, at.device)
		config := filepath.Join(own, "config")
		if err := errors.Join(os.Mkdir(own, 0o700), os.WriteFile(config, fmt.Appendf(nil, conntrackdConfig, at.address, at.other, at.device, own), 0o600)); err != nil {
			return t, err
		}
		argv := append(slices.Clip(daemon), "-C", config)
		c := exec.Command(argv[0], argv[1:]...)
		c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
		if err := []namespace{t.own, t.other}[i].do(c.Start); err != nil {
			return t, err
		}
		t.daemons = append(t.daemons, c)
	}
	if t.counts, err = os.Open(fmt.Sprintf("/proc/%d/net/stat/nf_conntrack", t.daemons[1].Process.Pid)); err != nil {
		return t, err
	}
	if t.flows, err = netlink.NewHandleAt(t.other.handle, unix.NETLINK_NETFILTER); err != nil {
		return t, err
	}
	if t.packets, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(10, 99, 0, 1)}); err != nil {
		return t, err
	}
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) { // until a flow passes
		if err := t.open(1); err != nil {
			return t, err
		}
		if found, err := t.found(); err != nil || found > 0 {
			return t, err
		}
		if time.Since(began) > time.Minute {
			log, _ := os.ReadFile(filepath.Join(t.folder, "here", "log"))
			return t, fmt.Errorf("conntrackd passed nothing on within a minute; its log: %s", log)
		}
	}
}

// open sends the first packet of so many new flows.
func (t *tracking) open(flows int) error {
	for range flows {
		t.sent++
		if _, err := t.packets.WriteToUDPAddrPort([]byte("flow"), netip.AddrPortFrom(t.latest(), 53)); err != nil {
			return err
		}
	}
	return nil
}

// latest returns where the latest flow goes.
func (t *tracking) latest() netip.Addr {
	return netip.AddrFrom4([4]byte{100, 64 + byte(t.sent>>16)%64, byte(t.sent >> 8), byte(t.sent)})
}

// arrived returns when the kernel of the other namespace made the latest flow; 0: not yet.
func (t *tracking) arrived() (time.Duration, error) {
	flows, err := t.flows.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
	for _, f := range flows {
		if f.Forward.DstIP.Equal(t.latest().AsSlice()) {
			return time.Duration(f.TimeStart) - wallAhead(), nil
		}
	}
	return 0, err
}

// found returns how many flows the kernel of the other namespace has.
func (t *tracking) found() (int, error) {
	var buffer [1024]byte
	read, err := t.counts.ReadAt(buffer[:], 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return 0, err
	}
	text := buffer[:read]
	_, counts, _ := bytes.Cut(text, []byte("\n"))
	entries, _, _ := bytes.Cut(counts, []byte(" "))
	n, err := strconv.ParseInt(string(entries), 16, 64)
	return int(n), err
}

// has returns a function that reports whether the other namespace has so many flows.
func (t *tracking) has(flows int) func() (bool, error) {
	return func() (bool, error) {
		found, err := t.found()
		return found >= flows, err
	}
}

func (t *tracking) carrier() carrier {
	return carrier{
		pids: []int{t.daemons[0].Process.Pid, t.daemons[1].Process.Pid},
		next: func() (func() error, func() (time.Duration, error), error) {
			return func() error { return t.open(1) }, t.arrived, nil
		},
	}
}

func (t *tracking) cpu() (time.Duration, error) { return cpuOf(t.carrier().pids...) }

func (t *tracking) close() {
	// The next one can begin at once: the end of the other namespace would remove the link later.
	_ = exec.Command("ip", "link", "delete", "here").Run()
	for _, c := range t.daemons {
		_ = c.Process.Kill()
		_ = c.Wait() // it was killed
	}
	for _, n := range []namespace{t.own, t.other} {
		if n.handle > 0 {
			_ = n.handle.Close()
		}
	}
	if t.packets != nil {
		_ = t.packets.Close()
	}
	if t.flows != nil {
		t.flows.Close()
	}
	_ = t.counts.Close() // it may be nil
	_ = os.RemoveAll(t.folder)
}

// conntrackdRow measures how many new flows a second conntrackd replicates without a loss, beside new
// keys of two agents.
func conntrackdRow(b *bench) (_ []line, err error) {
	_, agents, err := b.flows()
	if err != nil {
		return nil, err
	}
	t, err := startTracking()
	defer t.close()
	if err != nil {
		return nil, err
	}
	have, err := t.found()
	if err != nil {
		return nil, err
	}
	most, cpu := 0, time.Duration(0) // all flows together fit the table of the kernel
	for rate := 1_250; rate <= 80_000; rate *= 2 {
		before, err := t.cpu()
		if err != nil {
			return nil, err
		}
		const tick = 10 * time.Millisecond
		flows, each := 0, rate*int(tick)/int(time.Second)
		for next := now(); flows < rate*int(conntrackdOffer/time.Second); next += tick {
			time.Sleep(next - now())
			if err := t.open(each); err != nil {
				return nil, err
			}
			flows += each
		}
		if _, err := await(t.has(have+flows), pollTime, conntrackdLate); errors.Is(err, errLate) {
			break
		} else if err != nil {
			return nil, err
		}
		after, err := t.cpu()
		if err != nil {
			return nil, err
		}
		have, most, cpu = have+flows, rate, (after-before)/time.Duration(flows)
	}
	return []line{{
		what:      "conntrackd, new flows",
		result:    fmt.Sprintf("%d k/s without a loss, CPU %.0f µs/flow", most/1000, float64(cpu)/1e3),
		yardstick: "two agents: " + agents.fresh.figures(b.entries),
		ratio:     ratio(float64(most), float64(b.entries)/agents.fresh.took.Seconds()),
	}}, nil
}
