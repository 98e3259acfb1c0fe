package main

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/node"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/poll"
)

// The agents of these tests have the system call filter and the capabilities of the systemd unit.

// flows is a kernel map whose keys are numbers of 4 bytes.
type flows struct {
	*ebpf.Map
	pin string
}

func pinFlows(t *testing.T, spec ebpf.MapSpec) flows {
	pin := filepath.Join(need.BPFFS(t), "flows")
	spec.Type, spec.KeySize = ebpf.LRUHash, 4
	return flows{pinSpec(t, pin, &spec), pin}
}

// insert inserts the keys from..to-1 on one CPU.
func (f flows) insert(t *testing.T, cpu, from, to int) {
	t.Helper()
	value := make([]byte, f.ValueSize())
	onCPU(t, cpu, func() (err error) {
		for key := from; key < to && err == nil; key++ {
			err = f.Put(uint32(key), value)
		}
		return err
	})
}

// count returns how many of the keys from..to-1 the map has.
func (f flows) count(from, to int) (n int) {
	value := make([]byte, f.ValueSize())
	for key := from; key < to; key++ {
		if f.Lookup(uint32(key), value) == nil {
			n++
		}
	}
	return n
}

func (f flows) wantCount(t *testing.T, from, to, want int) {
	t.Helper()
	poll.Eventually(t, patience, "elements", func() error {
		if got := f.count(from, to); got != want {
			return fmt.Errorf("%d, want %d", got, want)
		}
		return nil
	})
}

// run runs a command against the agent.
func (p *process) run(t *testing.T, args ...string) result {
	t.Helper()
	return invoke(t, nil, append(args, "--http", p.http.String())...)
}

// awaitScan returns when a scan of the first map has begun and ended.
func (p *process) awaitScan(t *testing.T) {
	t.Helper()
	if got := p.run(t, "scan", "flows"); got.stdout == "" {
		t.Fatalf("scan: %+v", got)
	}
}

// TestTakeoverIntoLists: a takeover fills the list of each CPU. An agent that cannot reach all CPUs
// is unfit beforehand, names the remedy, and reports how many elements it has really written.
func TestTakeoverIntoLists(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const share, used = 500, 400 // of each list
	cpus := runtime.NumCPU()
	if cpus < 2 {
		need.Skip(t, "needs two CPUs")
	}
	for name, remedy := range map[string]string{"the unit": "", "CPUAffinity": "CPUAffinity=", "an older unit": "SystemCallFilter=sched_setaffinity"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spec := ebpf.MapSpec{ValueSize: 4, MaxEntries: uint32(share * ebpf.MustPossibleCPU()), Flags: unix.BPF_F_NO_COMMON_LRU}
			active, standby, unit := pinFlows(t, spec), pinFlows(t, spec), unitSandbox(t)
			if unit.OneCPU = name == "CPUAffinity"; name == "an older unit" {
				delete(unit.Calls, "sched_setaffinity")
				unit.EPERM = true
			}
			// The active host holds its own elements, whichever CPUs its agent reaches.
			a := unit.start(t, "a", "--map", active.pin+",apply=takeover", "--capture", "scan", "--scan-interval", "30s")
			b := unit.start(t, "b", "--map", standby.pin+",apply=takeover", "--scan-interval", "30s", "--join", a.bind)
			b.wantStatus(t, "ready", func(s node.Status) bool { return s.Ready })
			if got := errors.Join(a.run(t, "takeover").err(), b.run(t, "standby").err()); got != nil {
				t.Fatal(got)
			}
			all := cpus * used
			packetsFor(t, standby, 1) // a rehearsal wants a program that uses the map
			packetsFor(t, active, 1)
			for cpu := range cpus {
				active.insert(t, cpu, cpu*used, (cpu+1)*used)
			}
			a.awaitScan(t)
			b.wantStatus(t, "has all entries", func(s node.Status) bool { return s.Maps[0].Held == all })
			poll.Eventually(t, patience, "the active host is fit", func() error { return a.run(t, "status", "--self").err() })
			check := exec.Command("/proc/self/exe", "agent", "--check", "--node", "c", "--bind", freePort(t), "--http", "", "--capture", "scan", "--map", standby.pin)
			check.Env = programEnv(unit.variable(t))
			checked, err := check.CombinedOutput()
			if err != nil || !strings.Contains(string(checked), remedy) {
				t.Errorf("--check: %v\n%s", err, checked)
			}
			for _, command := range [][]string{{"status", "--self"}, {"status"}, {"rehearse", "a"}} {
				poll.Eventually(t, patience, command[0], func() error {
					got := b.run(t, command...)
					if !strings.Contains(got.stdout, remedy) || (got.code == exitOK) != (remedy == "") {
						return fmt.Errorf("%+v", got)
					}
					return nil
				})
			}
			got, written := b.run(t, "takeover"), standby.count(0, all)
			if !strings.Contains(got.stdout, fmt.Sprintf(" %d elements written", written)) || remedy == "" && (written != all || got.code != exitOK) {
				t.Errorf("the map has %d of %d elements: %+v", written, all, got)
			}
			if name == "an older unit" {
				b.WaitLog(t, "cannot test when this kernel's LRU maps evict")
			} else if log := b.Log.String(); strings.Contains(log, `msg="cannot `) {
				t.Error("the unit forbids something")
			}
			poll.Eventually(t, patience, "no thread stays pinned", func() error {
				if masks := threadStates(t, b.PID, "Cpus_allowed"); len(masks) != 1 {
					return fmt.Errorf("threads have the masks %v", masks)
				}
				return nil
			})
		})
	}
}

func (r result) err() error {
	if r.code != exitOK {
		return fmt.Errorf("%+v", r)
	}
	return nil
}

// TestEntriesSpareAFullList: the entries of other hosts go to the lists that have free elements, at
// the first fill and later.
func TestEntriesSpareAFullList(t *testing.T) {
	t.Parallel()
	const share = 500
	if runtime.NumCPU() < 2 {
		need.Skip(t, "needs two CPUs")
	}
	spec := ebpf.MapSpec{ValueSize: 4, MaxEntries: uint32(share * ebpf.MustPossibleCPU()), Flags: unix.BPF_F_NO_COMMON_LRU}
	busy, other, unit := pinFlows(t, spec), pinFlows(t, spec), unitSandbox(t)
	busy.insert(t, 0, 0, share)
	other.insert(t, 0, share, share+200)
	a := unit.start(t, "a", "--map", other.pin+",direction=send", "--capture", "scan")
	unit.start(t, "b", "--map", busy.pin, "--capture", "scan", "--join", a.bind)
	busy.wantCount(t, share, share+200, 200)
	other.insert(t, 0, share+200, share+400)
	busy.wantCount(t, share, share+400, 400)
	if live := busy.count(0, share); live != share {
		t.Errorf("%d of %d live connections were evicted", share-live, share)
	}
}

// TestTimersUnderAFlood: a host that gets a flood keeps its live connections. The scans that look
// for running timers do not make the idle entries of other hosts count as used, and nor do rewrites
// of evicted entries.
func TestTimersUnderAFlood(t *testing.T) {
	need.Long(t)
	t.Parallel()
	need.Kernel(t, 5, 15)
	t.Run("entries as they come", func(t *testing.T) { floodTimers(t, false) })
	t.Run("entries out of order", func(t *testing.T) { floodTimers(t, true) })
}

// floodTimers floods a host that has the idle entries of another one. If it joins late,
// anti-entropy brings these in any order.
func floodTimers(t *testing.T, joinsLate bool) {
	t.Parallel()
	const size, idle, live, flood, scansPerPacket = 5000, 3000, 500, 1000, 10
	u32, u64 := &btf.Int{Name: "unsigned int", Size: 4}, &btf.Int{Name: "unsigned long long", Size: 8}
	timer := &btf.Struct{Name: "bpf_timer", Size: 16, Members: []btf.Member{{Name: "a", Type: u64}, {Name: "b", Type: u64, Offset: 64}}}
	spec := ebpf.MapSpec{ValueSize: 24, MaxEntries: size, Key: u32,
		Value: &btf.Struct{Name: "flow", Size: 24, Members: []btf.Member{{Name: "timer", Type: timer}, {Name: "state", Type: u64, Offset: 128}}}}
	flooded, other, unit := pinFlows(t, spec), pinFlows(t, spec), unitSandbox(t)
	const options = ",deletes=newest,timer=5m"
	a := unit.start(t, "a", "--map", other.pin+options, "--scan-interval", "30s")
	if joinsLate {
		a.wantStatus(t, "ready", func(s node.Status) bool { return s.Ready })
		for from := live; from < live+idle; from += idle / 10 {
			other.insert(t, 0, from, from+idle/10)
			a.awaitScan(t)
		}
	}
	b := unit.start(t, "b", "--map", flooded.pin+options, "--scan-interval", "30s", "--join", a.bind)
	b.wantStatus(t, "ready", func(s node.Status) bool { return s.Ready })
	if !joinsLate {
		other.insert(t, 0, live, live+idle)
		a.awaitScan(t)
	}
	flooded.wantCount(t, live, live+idle, idle)
	flooded.insert(t, 0, 0, live)
	packets := packetsFor(t, flooded, live)
	next := live + idle
	for scan := range 2 * scansPerPacket {
		if scan%scansPerPacket == 0 {
			packets()
		}
		b.awaitScan(t)
		flooded.insert(t, 0, next, next+flood)
		next += flood
	}
	if left := flooded.count(0, live); left < live*9/10 { // the kernel evicts a few of them without any agent
		t.Errorf("%d of %d live connections were evicted, and %d idle entries are left", live-left, live, flooded.count(live, live+idle))
	}
	if strings.Contains(b.Log.String(), `msg="cannot `) {
		t.Error("the unit forbids something")
	}
}

// packetsFor returns a function that runs a program which looks n keys up.
func packetsFor(t *testing.T, f flows, n int32) func() {
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, License: "GPL", Instructions: asm.Instructions{
		asm.Mov.Imm(asm.R6, 0),
		asm.StoreMem(asm.RFP, -4, asm.R6, asm.Word).WithSymbol("next"),
		asm.LoadMapPtr(asm.R1, f.FD()),
		asm.Mov.Reg(asm.R2, asm.RFP),
		asm.Add.Imm(asm.R2, -4),
		asm.FnMapLookupElem.Call(),
		asm.Add.Imm(asm.R6, 1),
		asm.JLT.Imm(asm.R6, n, "next"),
		asm.Mov.Imm(asm.R0, 0),
		asm.Return(),
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Close() })
	return func() {
		if _, err := program.Run(&ebpf.RunOptions{Data: make([]byte, 64)}); err != nil {
			t.Fatal(err)
		}
	}
}
