// Command replay puts packets of made-up connections through a BPF program as people run it, on
// a host that has no such traffic (BPF_PROG_TEST_RUN):
//
//	replay list                       print the programs that it knows, their object files, and "ipv6" if it has such traffic for them
//	replay load bng                   load the program, and write what its daemon writes at its start
//	replay describe bng               print its maps, and the arguments that a user gives to "mapgossip suggest", as JSON
//	replay traffic bng 50 > before    begin 50 connections and use them until SIGTERM, with short ones beside them
//	replay daemon bng                 do what its daemon does now and then
//	replay resume bng < before        use them again, here or on another host, and count those that go on
//	replay unload bng                 remove its pins
//
// traffic begins half of the connections at once, and the others after SIGUSR1. With the further
// argument "ipv6", the others are of IPv6. It writes "begun" to stderr after each half.
//
// A connection goes on if its packets leave the program as they left it before: with the same
// addresses and ports, to the same server, or not dropped, whatever the program does to them.
// So replay needs to know little of a program: see the table in programs.go.
//
// The object files are in /lab/objects, or in $MAPGOSSIP_OBJECTS. /sys/fs/bpf/NAME has only the
// pins that the program's own loader creates. replay keeps its own pins in a BPF file system that
// it mounts at /run/replay.
package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) == 1 && args[0] == "list" {
		for _, name := range slices.Sorted(maps.Keys(programs())) {
			if p := programs()[name]; p.connect6 != nil {
				fmt.Println(name, p.object, "ipv6")
			} else {
				fmt.Println(name, p.object)
			}
		}
		return nil
	}
	if len(args) < 2 {
		return errors.New("usage: replay load|describe|traffic|daemon|resume|unload PROGRAM [CONNECTIONS]")
	}
	p, known := programs()[args[1]]
	if !known {
		return fmt.Errorf("no program %q", args[1])
	}
	switch args[0] {
	case "load":
		return load(args[1], p)
	case "unload":
		return unload(args[1])
	}
	h, err := open(args[1], p)
	if err != nil {
		return err
	}
	switch args[0] {
	case "describe":
		inv, err := h.inventory()
		if err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(inv)
	case "traffic":
		ipv6 := len(args) == 4 && args[3] == "ipv6" && p.connect6 != nil
		if len(args) != 3 && !ipv6 {
			return errors.New("usage: replay traffic PROGRAM CONNECTIONS [ipv6]")
		}
		count, err := strconv.Atoi(args[2])
		if err != nil {
			return err
		}
		r, err := h.traffic(count, ipv6)
		if err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(r)
	case "daemon":
		for h.clean != nil {
			if err := h.clean(h); err != nil {
				return err
			}
			time.Sleep(cmp.Or(h.every, 10*time.Second))
		}
		return nil
	case "resume":
		var before report
		if err := json.NewDecoder(os.Stdin).Decode(&before); err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(h.resume(before))
	}
	return fmt.Errorf("no command %q", args[0])
}

// report is what traffic has seen.
type report struct {
	Connections []begun  `json:"connections"`
	Broken      []string `json:"broken"` // connections that ended while they were in use, and how
}

// begun is a connection that works, with how its packets left the program.
type begun struct {
	Number int    `json:"number"`
	Out    packet `json:"out"`
	In     packet `json:"in"`
}

// Numbers of connections.
const (
	short     = 10_000 // the first one that ends soon
	firstIPv6 = 40_000
)

// traffic begins connections, and uses each several times a second until SIGTERM. Others begin and
// end beside them.
func (h *host) traffic(count int, ipv6 bool) (report, error) {
	end := make(chan os.Signal, 1)
	signal.Notify(end, syscall.SIGTERM, os.Interrupt)
	more := make(chan os.Signal, 1)
	signal.Notify(more, syscall.SIGUSR1)
	wanted, base := count/2, 0
	var r report
	broken := make(map[int]bool)
	for round := 0; ; round++ {
		if len(r.Connections) < wanted {
			c, err := h.begin(base + len(r.Connections))
			if err != nil {
				return r, err
			}
			if r.Connections = append(r.Connections, c); len(r.Connections) == wanted {
				fmt.Fprintln(os.Stderr, "begun")
			}
		}
		if round%5 == 0 {
			c, err := h.begin(short + round/5%20_000)
			if err != nil {
				return r, err
			}
			if err := h.end(c); err != nil {
				return r, err
			}
		}
		for i, c := range r.Connections {
			if (i+round)%3 != 0 || broken[i] {
				continue
			}
			if fault := h.use(c, i%2 == 0); fault != "" {
				broken[i] = true
				r.Broken = append(r.Broken, fmt.Sprintf("connection %d in round %d: %s", i, round, fault))
			}
		}
		select {
		case <-end:
			return r, nil
		case <-more:
			if wanted = count; ipv6 {
				base = firstIPv6
			}
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// outcome is how connections of another host went on here.
type outcome struct {
	Of     int      `json:"of"`
	On     int      `json:"on"`    // went on with their first packet
	New    int      `json:"new"`   // of as many new connections, so many work
	After  int      `json:"after"` // of the old ones, so many work beside the new ones
	Faults []string `json:"faults"`
}

func (h *host) resume(before report) outcome {
	o := outcome{Of: len(before.Connections)}
	fault := func(what string, number int, why string) bool {
		if why != "" && len(o.Faults) < 12 {
			o.Faults = append(o.Faults, fmt.Sprintf("%s %d: %s", what, number, why))
		}
		return why != ""
	}
	for _, c := range slices.Backward(before.Connections) { // in another order, in which it would give out other ports
		if !fault("connection", c.Number, h.use(c, c.Number%2 == 0)) {
			o.On++
		}
	}
	var fresh []begun
	for i := range before.Connections {
		c, err := h.begin(len(before.Connections) + i)
		if err != nil {
			fault("new connection", c.Number, err.Error())
			continue
		}
		fresh = append(fresh, c)
	}
	for _, c := range before.Connections {
		if !fault("beside new ones, connection", c.Number, h.use(c, c.Number%2 != 0)) {
			o.After++
		}
	}
	for _, c := range fresh {
		if !fault("new connection", c.Number, h.use(c, true)) {
			o.New++
		}
	}
	return o
}
