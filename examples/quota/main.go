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
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *device, *quota, *embed); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, device string, quota int64, configFile string) error {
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

	// start must wait until the maps have the cluster's entries. These would overwrite a setting
	// that was written earlier, and an empty map of rules would let blocked clients pass.
	start := func() error {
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
	if err := waitForAgent(ctx); err != nil {
		return err
	}
	return start()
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
