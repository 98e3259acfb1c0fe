//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"
)

const (
	churnLife  = 10 * time.Second // of a connection
	churnTick  = 10 * time.Millisecond
	churnFor   = 3 * churnLife   // CPU is measured after the first churnLife
	churnLong  = 9 * churnLife   // tombstones have reached their number
	churnLag   = 5 * time.Second // a carrier that is further behind does not sustain the rate
	churnShare = 50              // a million entries stand for 20,000 connections a second
)

var errBehind = errors.New("the rate is not sustained")

// churn is a load of connections that begin and end.
type churn struct {
	rate   uint64 // a second
	length time.Duration
}

func (c churn) live() uint64 { return c.rate * uint64(churnLife/time.Second) }

// run calls open at the rate, with the numbers of the next connections. Each second it calls
// arrived with the last connection that began churnLag ago, or was to.
func (c churn) run(open func(first, end uint64) error, arrived func(connection uint64) (bool, error)) error {
	due := func(after time.Duration) uint64 { return uint64(after.Seconds() * float64(c.rate)) }
	began, opened, checked := now(), uint64(0), churnLag
	for after := time.Duration(0); after < c.length; after = now() - began {
		end := min(due(after), opened+due(10*churnTick))
		if err := open(opened, end); err != nil {
			return err
		}
		if opened = end; after > checked+time.Second {
			if there, err := arrived(due(after - churnLag)); err != nil {
				return err
			} else if !there {
				return fmt.Errorf("%w: %d a second are %v late after %v", errBehind, c.rate, churnLag, after.Round(time.Second))
			}
			checked = after
		}
		time.Sleep(began + after + churnTick - now())
	}
	return nil
}

// churnCost is what a carrier took for a churn.
type churnCost struct {
	cpu      time.Duration // of both ends for one connection
	resident int64         // resident is the peak of the larger end in the last third of the time.
	private  int64         // private is the peak of Usage.Private.
}

// carry passes a churn through two agents or, if args is nil, through the bare pipe.
func (b *bench) carry(c churn, args *AgentArgs) (cost churnCost, err error) {
	f, err := newFlow(c.live() + c.live()/3)
	if err != nil {
		return cost, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	open, err := f.startChurn(c, args)
	if err != nil {
		return cost, err
	}
	var fromCPU time.Duration
	var from, opened uint64
	began := now()
	err = b.profiled(f, func() error {
		return c.run(func(first, end uint64) error { opened = end; return open(first, end) }, func(connection uint64) (bool, error) {
			w, err := f.writer.usage()
			r, other := f.reader.usage()
			if now()-began >= 2*c.length/3 {
				cost.resident = max(cost.resident, w.Resident, r.Resident)
			}
			cost.private = max(cost.private, w.Private, r.Private)
			if from < c.live() {
				from, fromCPU = opened, w.CPU+r.CPU
			} else {
				cost.cpu = (w.CPU + r.CPU - fromCPU) / time.Duration(opened-from)
			}
			k, _ := driven(connection, connection+1)
			return f.target.m.Lookup(&k, new(value)) == nil, errors.Join(err, other)
		})
	})
	if err != nil {
		return cost, err
	}
	_, err = await(func() (bool, error) { // no delete was lost
		elements, err := f.target.elements()
		return elements == c.live(), err
	}, time.Second, time.Minute)
	return cost, err
}

// startChurn starts the carrier, and returns what begins connections and ends the old ones.
func (f *flow) startChurn(c churn, args *AgentArgs) (open func(first, end uint64) error, err error) {
	drive := func(method string) func(first, end uint64) error {
		return func(first, end uint64) error { return f.writer.call(method, Writes{end - first, c.live()}, &None{}) }
	}
	if args == nil {
		return drive("PipeWriter.Churn"), f.startPipe()
	}
	writer := *args
	writer.Exchanges = true // without them, tombstones stay
	reader := writer
	reader.Driven = false
	if err := f.start(writer, reader); err != nil || args.Driven {
		return drive("Agent.Churn"), err
	}
	return func(first, end uint64) error {
		return errors.Join(f.source.update(first, end), f.source.delete(max(first, c.live())-c.live(), max(end, c.live())-c.live()))
	}, nil
}

// churnRow measures connections that begin and end, in each way to capture them.
func churnRow(b *bench) (lines []line, err error) {
	c := churn{b.entries / churnShare, churnFor}
	pipe, err := b.carry(c, nil)
	if err != nil {
		return nil, err
	}
	const link = "bench=value[8:16]+0x0000000000000000" // the driver has one map, so each element keeps itself
	for _, l := range []struct {
		what, goal string
		limit      time.Duration
		args       AgentArgs
	}{
		{fmt.Sprintf("%d connections/s, records", c.rate), "<= 2.5", 5 * pipe.cpu / 2, AgentArgs{Driven: true, ScanInterval: usualScans}},
		{"  time, keeps, idle-timeout", "<= 4", 4 * pipe.cpu, AgentArgs{Driven: true, ScanInterval: usualScans, Fields: "value[0:8]: time", Keeps: link, IdleTimeout: time.Hour}},
		{"  no options, scan capture", "<= 3", 3 * pipe.cpu, AgentArgs{ScanInterval: time.Second}},
	} {
		cost, err := b.carry(c, &l.args)
		result := line{what: l.what, result: "CPU " + each(cost.cpu, 1) + " µs/connection", yardstick: "bare pipe: " + each(pipe.cpu, 1) + " µs",
			ratio: ratio(cost.cpu.Seconds(), pipe.cpu.Seconds()), goal: l.goal, met: cost.cpu <= l.limit}
		if errors.Is(err, errBehind) {
			result.result, result.ratio, result.met = err.Error(), "", false
		} else if err != nil {
			return lines, err
		}
		lines = append(lines, result)
	}
	return lines, nil
}

// tombstonesRow measures the memory of an agent whose connections begin and end.
func tombstonesRow(b *bench) ([]line, error) {
	empty, err := emptyAgent()
	if err != nil {
		return nil, err
	}
	c := churn{b.entries / churnShare, churnLong}
	cost, err := b.carry(c, &AgentArgs{Driven: true, ScanInterval: usualScans})
	if err != nil {
		return nil, err
	}
	bytes := float64(cost.resident-empty.Resident) / float64(c.live())
	private := float64(cost.private-empty.Private) / float64(c.live())
	return []line{{
		what: fmt.Sprintf("%d connections/s, memory", c.rate), result: fmt.Sprintf("%.0f B resident for each live connection", bytes),
		yardstick: fmt.Sprintf("key + value: %d B", entryBytes), ratio: ratio(bytes, entryBytes), goal: "<= 500 B", met: bytes <= 500,
	}, {
		// The agent and the driver each map the ring twice, and the empty agent has no ring.
		what: "  without mappings of the ring", result: fmt.Sprintf("%.0f B resident for each live connection", private),
		yardstick: fmt.Sprintf("key + value: %d B", entryBytes), ratio: ratio(private, entryBytes), goal: "<= 500 B", met: private <= 500,
	}}, nil
}
