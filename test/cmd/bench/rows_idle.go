//go:build linux

package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/node"
)

const (
	idleScans    = 2 * time.Second  // between the scans of the measured agent
	usualScans   = 30 * time.Second // the interval that the goal is for
	idleWatch    = 8 * time.Second
	idleOverhead = 48 // bytes for each entry in the goal
)

// idleRow measures an agent without other members whose map does not change.
func idleRow(b *bench) (_ []line, err error) {
	m, err := newKernelMap(b.entries)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	if err := m.fill(b.entries); err != nil {
		return nil, err
	}
	p, err := startProcess()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	empty, err := emptyAgent()
	if err != nil {
		return nil, err
	}
	args := AgentArgs{Node: "idle", Target: m.target(), ScanInterval: idleScans}
	if err := p.call("Agent.Start", args, new(string)); err != nil {
		return nil, err
	}
	scans0, cpu0, err := awaitScans(p, 3) // from the second on, it knows that nothing has changed
	if err != nil {
		return nil, err
	}
	time.Sleep(idleWatch)
	scans1, cpu1, err := awaitScans(p, scans0+1)
	if err != nil {
		return nil, err
	}
	grown, err := p.usage()
	if err != nil {
		return nil, err
	}
	if err := p.call("Process.Quiet", None{}, &None{}); err != nil {
		return nil, err
	}
	quiet, err := p.usage()
	if err != nil {
		return nil, err
	}
	scan := (cpu1 - cpu0) / time.Duration(scans1-scans0)
	share := 100 * scan.Seconds() / usualScans.Seconds()
	perEntry := func(u Usage) float64 { return float64(u.Resident-empty.Resident) / float64(b.entries) }
	return []line{
		{
			what:      "idle agent, scans each 30 s",
			result:    fmt.Sprintf("%.2f %% of a core: %s CPU a scan", share, ms(scan)),
			yardstick: "one core",
			goal:      "<= 2 %",
			met:       share <= 2,
		},
		{
			what:      "  memory of the agent",
			result:    fmt.Sprintf("%.0f B/entry resident; %.0f with the heap's garbage", perEntry(quiet), perEntry(grown)),
			yardstick: fmt.Sprintf("key + value: %d B/entry; empty: %s", entryBytes, size(uint64(empty.Resident))),
			ratio:     fmt.Sprintf("%.2f", perEntry(quiet)/entryBytes),
			goal:      fmt.Sprintf("<= %d B/entry", entryBytes+idleOverhead),
			met:       perEntry(quiet) <= entryBytes+idleOverhead,
		},
	}, nil
}

// emptyAgent returns the memory of an agent with an empty map.
func emptyAgent() (u Usage, err error) {
	m, err := newKernelMap(1)
	if err != nil {
		return u, err
	}
	defer func() { err = errors.Join(err, m.close()) }()
	p, err := startProcess()
	if err != nil {
		return u, err
	}
	defer func() { err = errors.Join(err, p.close()) }()
	if err := p.call("Agent.Start", AgentArgs{Node: "empty", Target: m.target(), ScanInterval: idleScans}, new(string)); err != nil {
		return u, err
	}
	if _, _, err := awaitScans(p, 1); err != nil {
		return u, err
	}
	if err := p.call("Process.Quiet", None{}, &None{}); err != nil {
		return u, err
	}
	return p.usage()
}

// awaitScans waits until the agent has made that many scans. It returns their
// number and the CPU time of the process.
func awaitScans(p *process, scans uint64) (done uint64, cpu time.Duration, err error) {
	for began := time.Now(); time.Since(began) < patience; time.Sleep(pollTime) {
		var s node.Status
		if err := p.call("Agent.Status", None{}, &s); err != nil {
			return 0, 0, err
		}
		if done = s.Maps[0].Counters.Scans; done >= scans {
			u, err := p.usage()
			return done, u.CPU, err
		}
	}
	return done, 0, fmt.Errorf("%d scans after %v, want %d", done, patience, scans)
}

// refreshRow measures an idle agent that looks for packets in the elements, as in a NAT at night. The yardstick
// reads the map as often as the agent scans it.
func refreshRow(b *bench) ([]line, error) {
	recorded, err := refreshLine(b, "idle agent, refresh=15s, records", true)
	if err != nil {
		return nil, err
	}
	scanned, err := refreshLine(b, "  scans only", false)
	return append(recorded, scanned...), err
}

// refreshLine measures one capture mode. Without records, each scan must also find the deleted keys.
func refreshLine(b *bench, what string, records bool) (_ []line, err error) {
	const (
		refresh = 15 * time.Second
		scans   = usualScans / (refresh / 2) // Exactly one of these scans compares the whole map.
		warmUp  = 11 * refresh / 2           // For so long after the start, scans can compare every element.
	)
	f, err := newFlow(b.entries)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	args := AgentArgs{Node: "idle", Target: f.source.target(), Driven: records, ScanInterval: usualScans, Fields: "value[0:8]: time\nvalue[8:16]: local", Refresh: refresh, IdleTimeout: time.Hour}
	if err := errors.Join(f.source.fill(b.entries), f.writer.call("Agent.Start", args, new(string))); err != nil {
		return nil, err
	}
	time.Sleep(warmUp) // The count of scans includes the extra ones, so it does not show this time.
	scansBefore, _, err := awaitScans(f.writer, 1)
	if err != nil {
		return nil, err
	}
	var bare time.Duration
	began := now()
	_, used, _, err := f.cost(func() error {
		return b.profiled(f, func() error {
			for i := range scans {
				before := processCPU()
				if _, err := f.source.elements(); err != nil {
					return err
				}
				bare += processCPU() - before
				time.Sleep(began + (i+1)*refresh/2 - now())
			}
			_, _, err := awaitScans(f.writer, scansBefore+uint64(scans)) // An agent that falls behind must not look cheap.
			return err
		})
	})
	share := func(cpu time.Duration) string {
		return fmt.Sprintf("%.1f %% of a core", 100*cpu.Seconds()/(now()-began).Seconds())
	}
	return []line{{
		what: what, result: share(used), yardstick: "bare reads: " + share(bare),
		ratio: ratio(used.Seconds(), bare.Seconds()), goal: "<= 1.5", met: used.Seconds() <= 1.5*bare.Seconds(),
	}}, err
}
