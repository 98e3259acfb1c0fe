//go:build linux

// Command firewall stands for a user's program in the Kubernetes test. It loads the stateful
// firewall of package bench.
//
//	firewall [-pin PATH] [-delay DURATION] [INSIDE OUTSIDE]  load /firewall.o, and attach it to two interfaces
//	firewall -serve ADDRESS                                   echo what clients send
//	firewall -dial ADDRESS                                    open one connection, and print the number of each echo
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"os/signal"
	"syscall"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
)

func main() {
	pin := flag.String("pin", "/sys/fs/bpf/flows", "where to pin the map, or to find it from an earlier run; empty for no pin")
	delay := flag.Duration("delay", 0, "how long to wait before loading")
	serve, dial := flag.String("serve", "", "address of the server"), flag.String("dial", "", "address for the client")
	flag.Parse()
	var err error
	switch {
	case *serve != "":
		err = echo(*serve)
	case *dial != "":
		err = talk(*dial)
	default:
		time.Sleep(*delay)
		err = filter(*pin, flag.Args())
	}
	if err != nil {
		log.Fatal(err)
	}
}

// filter runs the firewall until SIGTERM.
func filter(pin string, interfaces []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	spec, err := ebpf.LoadCollectionSpec("/firewall.o")
	if err != nil {
		return err
	}
	var options ebpf.CollectionOptions
	if earlier, err := ebpf.LoadPinnedMap(pin, nil); err == nil {
		options.MapReplacements, pin = map[string]*ebpf.Map{"connections": earlier}, ""
	}
	loaded, err := ebpf.NewCollectionWithOptions(spec, options)
	if err != nil {
		return err
	}
	defer loaded.Close()
	if pin != "" {
		if err := loaded.Maps["connections"].Pin(pin); err != nil {
			return err
		}
	}
	for i, name := range interfaces {
		device, err := net.InterfaceByName(name)
		if err != nil {
			return err
		}
		program := loaded.Programs[[]string{"from_inside", "from_outside"}[i]]
		attached, err := link.AttachTCX(link.TCXOptions{Interface: device.Index, Program: program, Attach: ebpf.AttachTCXIngress})
		if err != nil {
			return err
		}
		defer attached.Close()
	}
	<-ctx.Done()
	return nil
}

func echo(address string) error {
	listener, err := net.Listen("tcp", address)
	for err == nil {
		var conn net.Conn
		if conn, err = listener.Accept(); err == nil {
			go func() { _, _ = io.Copy(conn, conn) }() // The client reports a broken connection.
		}
	}
	return err
}

func talk(address string) error {
	conn, err := net.Dial("tcp", address)
	for n := 1; err == nil; n++ {
		if _, err = conn.Write([]byte{0}); err == nil {
			_, err = conn.Read(make([]byte, 1))
		}
		if err == nil {
			fmt.Println(n)
			time.Sleep(100 * time.Millisecond)
		}
	}
	return err
}
