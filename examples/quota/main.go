// Command quota attaches an XDP program that allows each client a number of packets, on all hosts
// together. A mapgossip agent shares the program's maps, or with -embed, this process does.
//
// The maps and the link are pinned, so the program keeps running when this process ends. To
// upgrade the program, run the new version of this command.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/rlimit"
)

// Debian and Ubuntu keep asm/types.h in a directory for each architecture.
//go:generate go run github.com/cilium/ebpf/cmd/bpf2go -target bpfel bpf quota.bpf.c -- -Wall -Werror -idirafter /usr/include/x86_64-linux-gnu -idirafter /usr/include/aarch64-linux-gnu

// pins is the directory of the targets in mapgossip.yaml.
const pins = "/sys/fs/bpf/quota"

func main() {
	device := flag.String("device", "", "attach to the network `interface` with this name (required)")
	quota := flag.Int64("quota", -1, "set the cluster's default quota to so many `packets`; 0 is unlimited, and -1 keeps the quota")
	embed := flag.String("embed", "", "share the maps from this process, with this configuration `file`")
	limit := flag.Duration("wait", 30*time.Second, "wait at most this `duration` for the cluster's entries, and then attach with what the maps have")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *device, *quota, *embed, *limit); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, device string, quota int64, configFile string, limit time.Duration) error {
	iface, err := net.InterfaceByName(device)
	if err != nil {
		return fmt.Errorf("-device %q: %w", device, err)
	}
	if err := rlimit.RemoveMemlock(); err != nil { // Linux before 5.11 needs this.
		return err
	}
	if err := os.MkdirAll(pins, 0o700); err != nil {
		return err
	}

	// The first start creates the maps. Later starts find their pins, and use the same maps.
	var objs bpfObjects
	if err := loadBpfObjects(&objs, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: pins}}); err != nil {
		return fmt.Errorf("load the program: %w", err)
	}
	defer objs.Close()

	// start first waits for the cluster's entries. These would overwrite a setting that was written
	// earlier, and the program would judge clients without their rules and counters.
	start := func(ctx context.Context, wait waitFunc) error {
		err := waitAtMost(ctx, limit, wait)
		if err != nil {
			return err
		}
		if quota >= 0 {
			if err := objs.Settings.Put(uint32(0), bpfSettings{Quota: uint64(quota)}); err != nil {
				return fmt.Errorf("set the quota: %w", err)
			}
		}
		if err := attach(objs.Enforce, iface); err != nil {
			return fmt.Errorf("attach to %s: %w", device, err)
		}
		log.Printf("attached to %s", device)
		return nil
	}

	if configFile != "" {
		return runEmbedded(ctx, configFile, start)
	}
	return start(ctx, waitForAgent)
}

// A waitFunc returns nil once the maps are filled. If ctx ends first, its error says why they are not.
type waitFunc func(ctx context.Context) error

// waitAtMost returns nil once the maps are filled, or the limit has passed. The other hosts may be
// off, or the agent may be down, and without a program even blocked clients pass.
func waitAtMost(ctx context.Context, limit time.Duration, wait waitFunc) error {
	log.Printf("waiting up to %s for the cluster's entries", limit)
	limited, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := wait(limited)
	if ctx.Err() != nil {
		return fmt.Errorf("stopped before attaching: %w", context.Cause(ctx))
	}
	if err != nil && limited.Err() != nil {
		log.Printf("the maps are not filled after %s, so the program starts with what they have; check 'mapgossip status': %v", limit, err)
		return nil
	}
	return err
}

// attach makes program the interface's XDP program. It replaces the program of an earlier start
// atomically, so that each packet is counted once.
func attach(program *ebpf.Program, iface *net.Interface) error {
	pin := fmt.Sprintf("%s/link_%d", pins, iface.Index)
	l, err := link.LoadPinnedLink(pin, nil)
	if err == nil {
		defer l.Close()
		return l.Update(program)
	}
	if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	l, err = link.AttachXDP(link.XDPOptions{Program: program, Interface: iface.Index})
	if err != nil {
		return err
	}
	defer l.Close()
	return l.Pin(pin)
}
