//go:build linux

package ways

import (
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// programPatience limits the wait for a program to run. It is long enough for
// an emulated machine on a busy one.
const programPatience = 5 * time.Minute

// promptBytes is the length of the packets that XDP programs act on: one byte of UDP, less than any member sends.
const promptBytes = 14 + 20 + 8 + 1

// program is a program of bpf/ways.bpf.c, loaded for one map.
type program struct {
	*ebpf.Program
	collection *ebpf.Collection
}

// loadProgram loads the program that sets the element at key of m to number.
// The error has the verifier's text. A tracing program reacts when the calling
// thread is renamed, so the goroutine must be locked to its thread.
func loadProgram(name string, m *ebpf.Map, key uint64, number int) (*program, error) {
	spec, err := loadWays()
	if err != nil {
		return nil, err
	}
	for _, set := range []struct {
		name  string
		value any
	}{{waysVarKey, key}, {waysVarNumber, uint64(number)}, {waysVarThread, uint32(unix.Gettid())}} {
		if err := spec.Variables[set.name].Set(set.value); err != nil {
			return nil, fmt.Errorf("set %s: %w", set.name, err)
		}
	}
	// Load only what this program needs: the kernel may lack the rest.
	spec.Programs = map[string]*ebpf.ProgramSpec{name: spec.Programs[name]}
	needed := map[string]bool{waysMapTarget: true}
	for _, instruction := range spec.Programs[name].Instructions {
		needed[instruction.Reference()] = true
	}
	for unneeded := range spec.Maps {
		if !needed[unneeded] {
			delete(spec.Maps, unneeded)
		}
	}
	target := spec.Maps[waysMapTarget]
	target.Type, target.KeySize, target.ValueSize = m.Type(), m.KeySize(), m.ValueSize()
	target.MaxEntries, target.Flags = m.MaxEntries(), m.Flags()
	collection, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{
		MapReplacements: map[string]*ebpf.Map{waysMapTarget: m},
	})
	if err != nil {
		return nil, err
	}
	return &program{collection.Programs[name], collection}, nil
}

func (p *program) close() { p.collection.Close() }

// act arms the program and calls prompt repeatedly until it has run. It returns
// the errno of the program's helper.
func (p *program) act(prompt func() error) error {
	variables := p.collection.Variables
	if err := variables[waysVarArmed].Set(uint32(1)); err != nil {
		return err
	}
	for begin := time.Now(); ; {
		if err := prompt(); err != nil {
			return err
		}
		var done uint32
		if err := variables[waysVarDone].Get(&done); err != nil {
			return err
		}
		if done != 0 {
			break
		}
		if time.Since(begin) > programPatience {
			return errors.New("the program did not run")
		}
		time.Sleep(time.Millisecond)
	}
	var result int64
	if err := variables[waysVarResult].Get(&result); err != nil {
		return err
	}
	if result < 0 {
		return unix.Errno(-result)
	}
	return nil
}

// run runs the program in task context.
func (p *program) run() error {
	ran := false
	return p.act(func() error {
		if ran { // the program waits for a timer
			return nil
		}
		ran = true
		_, err := p.Run(&ebpf.RunOptions{Data: make([]byte, promptBytes)})
		return err
	})
}

// onPacket runs the program in a softirq, for a packet on loopback.
func (p *program) onPacket() (err error) {
	loopback, err := net.InterfaceByName("lo")
	if err != nil {
		return err
	}
	attached, err := link.AttachXDP(link.XDPOptions{Program: p.Program, Interface: loopback.Index, Flags: link.XDPGenericMode})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, attached.Close()) }()
	conn, err := net.Dial("udp4", "127.0.0.1:9")
	if err != nil {
		return err
	}
	defer conn.Close()
	return p.act(func() error {
		_, err := conn.Write([]byte{0})
		if errors.Is(err, unix.ECONNREFUSED) { // no receiver is needed
			return nil
		}
		return err
	})
}

// onTrace runs the program by renaming this thread.
func (p *program) onTrace() (err error) {
	attached, err := link.AttachRawTracepoint(link.RawTracepointOptions{Name: "task_rename", Program: p.Program})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, attached.Close()) }()
	return p.act(func() error {
		return os.WriteFile("/proc/thread-self/comm", []byte("ways"), 0)
	})
}
