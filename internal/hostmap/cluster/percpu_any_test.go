package cluster

import (
	"encoding/binary"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/state/fakefs"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/nodetest"
)

// A flow is one CPU's value. Its time is in seconds since the boot, which both hosts have in common.
type flow struct{ time, state uint32 }

func (f flow) bytes() []byte {
	return binary.NativeEndian.AppendUint32(binary.NativeEndian.AppendUint32(nil, f.time), f.state)
}

// A test begins at about this uptime, so smaller times are in the past.
const uptime = 100_000

// anyCPUs are two hosts that share one key of a map with percpu=any.
type anyCPUs struct {
	*testing.T
	writer, other *nodetest.Host
	key           []byte
}

// withAnyCPUs runs a story with hooks and by scan, on 2 and 4 CPUs, in each of the map types.
func withAnyCPUs(t *testing.T, o node.MapOptions, mapTypes []string, story func(anyCPUs)) {
	o.PerCPU = node.PerCPUAny
	for _, mapType := range mapTypes {
		for _, cpus := range []int{2, 4} {
			t.Run(fmt.Sprint(mapType, "/", cpus), func(t *testing.T) {
				nodetest.WithHooksAndScans(t, func(t *testing.T, mode func(*node.Config)) {
					r := nodetest.New(t, 0, nodetest.LAN)
					var hosts [2]*nodetest.Host
					for i := range hosts {
						c, kernel, _ := r.Prepare(i, mapwatch.Shape{})
						kernel.SetCPUs(cpus)
						kernel.Unpin(nodetest.Pin)
						m := kernel.AddMap(mapwatch.Shape{Target: nodetest.Pin, Type: mapType, ValueBytes: 8, MaxEntries: 1000, EvictsFrom: 900})
						nodetest.NewFieldHost(&c, uptime*time.Second, nil)
						c.Maps[0].MapOptions = o
						mode(&c)
						hosts[i] = r.HostOf(c, kernel, m)
						hosts[i].Up()
					}
					nodetest.Pass(10 * time.Second)
					story(anyCPUs{t, hosts[0], hosts[1], nodetest.PerCPUKey(hosts[0].Map, 7)})
				})
			})
		}
	}
}

func (p anyCPUs) lastCPU() int { return p.writer.Map.Shape().CPUs - 1 }

// insert calls the kernel's update function on a CPU.
func (p anyCPUs) insert(cpu int, f flow) {
	if err := p.writer.Map.Write(p.key, f.bytes(), uint32(cpu)); err != nil {
		p.Fatal(err)
	}
}

// store writes a CPU's value through a pointer.
func (p anyCPUs) store(h *nodetest.Host, cpu int, f flow) {
	element, present := h.Map.Get(p.key)
	if !present { // An array's element of zeros counts as absent.
		element = nodetest.Everywhere(h.Map, 0)
	}
	copy(h.Map.Shape().Slot(element, cpu), f.bytes())
	if err := h.Map.Poke(p.key, element); err != nil {
		p.Fatal(err)
	}
}

// want waits, and then demands a value on all CPUs of both hosts.
func (p anyCPUs) want(step string, f flow) {
	p.Helper()
	nodetest.Pass(30 * time.Second)
	want := binary.NativeEndian.Uint64(f.bytes())
	for i, h := range []*nodetest.Host{p.writer, p.other} {
		got := nodetest.ValuesOf(h.Map, p.key)
		isMissing := got == nil && (want != 0 || !h.Map.Shape().IsArray())
		if isMissing || slices.ContainsFunc(got, func(v uint64) bool { return v != want }) {
			p.Fatalf("after %s, the CPUs of host %d have %x, want %x", step, i, got, want)
		}
	}
}

var (
	perCPUHashes = []string{mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash}
	perCPUTypes  = append([]string{mapwatch.TypePerCPUArray}, perCPUHashes...)
)

const timeField = "value[0:4]: time s\n"

func TestAnyCPUTimes(t *testing.T) {
	need.Long(t)
	withAnyCPUs(t, node.MapOptions{Fields: timeField}, perCPUTypes, func(p anyCPUs) {
		p.insert(p.lastCPU(), flow{uptime + 1000, 0})
		p.want("the insert of a bare time", flow{uptime + 1000, 0})
		for _, step := range []struct {
			name string
			flow
		}{
			{"a later deadline", flow{uptime + 5000, 0}},
			{"an earlier deadline", flow{uptime + 1000, 0}},
			{"a state", flow{uptime - 20, 1}},
			{"a later time", flow{uptime - 10, 1}},
			{"another state", flow{uptime - 5, 2}},
			{"an earlier time", flow{uptime - 50, 2}},
			{"no time", flow{0, 2}},
		} {
			p.store(p.writer, p.lastCPU(), step.flow)
			p.want(step.name, step.flow)
		}
	})
}

func TestAnyCPUTimesWithRefresh(t *testing.T) {
	withAnyCPUs(t, node.MapOptions{Fields: timeField, Refresh: 5 * time.Second}, perCPUTypes, func(p anyCPUs) {
		p.insert(p.lastCPU(), flow{uptime + 1000, 0})
		p.want("the insert of a bare time", flow{uptime + 1000, 0})
		p.store(p.writer, p.lastCPU(), flow{uptime + 5000, 0})
		p.want("a later deadline", flow{uptime + 5000, 0})
		p.store(p.writer, p.lastCPU(), flow{uptime + 2000, 1})
		p.want("an earlier deadline with a state", flow{uptime + 2000, 1})
	})
}

func TestAnyCPUZerosAndEarlierValues(t *testing.T) {
	need.Long(t)
	withAnyCPUs(t, node.MapOptions{}, perCPUTypes, func(p anyCPUs) {
		p.insert(p.lastCPU(), flow{state: 1})
		p.want("the insert", flow{state: 1})
		for _, state := range []uint32{0, 1, 2, 1} {
			p.store(p.writer, p.lastCPU(), flow{state: state})
			p.want(fmt.Sprint("state ", state), flow{state: state})
		}
		p.store(p.other, 0, flow{})
		p.want("zeros on the other host", flow{})
	})
}

// The zeros that the kernel gives the other CPUs of a new element are no write.
func TestAnyCPUNewElement(t *testing.T) {
	withAnyCPUs(t, node.MapOptions{}, perCPUHashes, func(p anyCPUs) {
		connection := flow{state: 1}
		again := func() {
			if err := p.writer.Map.Remove(p.key, 0); err != nil {
				p.Fatal(err)
			}
			p.insert(p.lastCPU(), connection)
		}
		p.insert(p.lastCPU(), connection)
		p.want("the insert", connection)
		again()
		p.want("a delete and an insert", connection)

		p.writer.Down(false)
		again()
		p.writer.Up()
		p.want("a restart", connection)

		p.writer.ReplaceMap(mapwatch.Shape{Type: p.writer.Map.Shape().Type, ValueBytes: 8})
		p.insert(p.lastCPU(), connection)
		p.want("an insert into a new map", connection)
	})
}

// No agent has levelled an element that is older than the agent's first start.
func TestAnyCPUPreexistingElement(t *testing.T) {
	need.Long(t)
	for _, fields := range []string{"", timeField} {
		withAnyCPUs(t, node.MapOptions{Fields: fields}, perCPUTypes, func(p anyCPUs) {
			connection := flow{uptime - 10, 1}
			for _, cpu := range []int{0, p.lastCPU()} {
				p.writer.Down(false)
				p.writer.Disk = fakefs.New()
				p.key = nodetest.PerCPUKey(p.writer.Map, uint32(8+cpu))
				p.insert(cpu, connection)
				p.writer.Up()
				p.want("the first start", connection)
			}
		})
	}
}

// Release 0.7.0 left an old time on the CPUs that had no packets.
func TestAnyCPUOldTimesAfterRestart(t *testing.T) {
	withAnyCPUs(t, node.MapOptions{Fields: timeField}, perCPUTypes, func(p anyCPUs) {
		p.insert(p.lastCPU(), flow{uptime - 10, 1})
		p.want("the insert", flow{uptime - 10, 1})
		p.writer.Down(false)
		for cpu := range p.lastCPU() {
			p.store(p.writer, cpu, flow{uptime - 500, 1})
		}
		p.writer.Up()
		p.want("the restart", flow{uptime - 10, 1})
	})
}
