//go:build linux

package main

import (
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// None is an empty argument or reply.
type None struct{}

// pipe joins a reader and a writer to one connection.
type pipe struct {
	io.Reader
	io.WriteCloser
}

// serve answers calls on its standard input and output until the caller closes
// them.
func serve(in io.Reader, out io.WriteCloser) error {
	server := rpc.NewServer()
	p, a, w, r := new(Process), new(Agent), new(PipeWriter), new(PipeReader)
	if err := errors.Join(server.Register(p), server.Register(a), server.Register(w), server.Register(r)); err != nil {
		return err
	}
	server.ServeCodec(jsonrpc.NewServerCodec(pipe{in, out})) // a Status is meant for JSON
	return errors.Join(a.close(), w.close(), r.close(), p.StopProfile(None{}, nil))
}

// Process answers calls about the process itself.
type Process struct {
	profile *os.File
}

// Usage is what a process has used so far.
type Usage struct {
	CPU      time.Duration
	Resident int64 // bytes
	Private  int64 // Private is Resident without the binary and the mappings of the kernel's ring buffer.
}

// Usage returns what the process has used so far.
func (*Process) Usage(_ None, u *Usage) (err error) {
	u.CPU = processCPU()
	if u.Resident, err = residentBytes(os.Getpid(), "VmRSS"); err == nil {
		u.Private, err = residentBytes(os.Getpid(), "RssAnon")
	}
	return err
}

// Peak returns the most memory that the process has had resident.
func (*Process) Peak(_ None, bytes *int64) (err error) {
	*bytes, err = residentBytes(os.Getpid(), "VmHWM")
	return err
}

// Quiet returns unused memory to the operating system.
func (*Process) Quiet(None, *None) error {
	runtime.GC()
	debug.FreeOSMemory()
	return nil
}

// StartProfile begins a CPU profile in a new file.
func (p *Process) StartProfile(path string, _ *None) (err error) {
	if p.profile, err = os.Create(path); err != nil {
		return err
	}
	return pprof.StartCPUProfile(p.profile)
}

// StopProfile ends the CPU profile.
func (p *Process) StopProfile(None, *None) error {
	if p.profile == nil {
		return nil
	}
	pprof.StopCPUProfile()
	err := p.profile.Close()
	p.profile = nil
	return err
}

// process is a child process that answers calls. It works in a folder of its own, where its agent
// keeps state.
type process struct {
	command *exec.Cmd
	client  *rpc.Client
}

func startProcess() (_ *process, err error) {
	c := exec.Command("/proc/self/exe")
	if c.Dir, err = os.MkdirTemp("", "mapgossip-bench-"); err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(c.Dir))
		}
	}()
	c.Env = append(os.Environ(), role+"="+roleProcess)
	c.Stderr = os.Stderr
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	in, err := c.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	out, err := c.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	if err := c.Start(); err != nil {
		return nil, fmt.Errorf("start a process: %w", err)
	}
	return &process{c, jsonrpc.NewClient(pipe{out, in})}, nil
}

// call calls a method of the process and waits for the reply.
func (p *process) call(method string, args, reply any) error {
	if err := p.client.Call(method, args, reply); err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	return nil
}

func (p *process) usage() (u Usage, err error) {
	err = p.call("Process.Usage", None{}, &u)
	return u, err
}

// setRealTime gives all threads of the process the lowest real-time priority. New threads inherit it.
func (p *process) setRealTime() error {
	threads, err := os.ReadDir(fmt.Sprintf("/proc/%d/task", p.command.Process.Pid))
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name()) // it is a number
		err = errors.Join(err, unix.SchedSetAttr(id, &unix.SchedAttr{Policy: unix.SCHED_RR, Priority: 1}, 0))
	}
	if err != nil {
		return fmt.Errorf("give a process real-time priority: %w", err)
	}
	return nil
}

// close ends the process, waits for it, and deletes its folder.
func (p *process) close() error {
	if p == nil {
		return nil
	}
	err := p.client.Close()
	if waited := p.command.Wait(); waited != nil {
		err = errors.Join(err, fmt.Errorf("process %s: %w", filepath.Base(p.command.Path), waited))
	}
	return errors.Join(err, os.RemoveAll(p.command.Dir))
}

// kill ends the process without a word, and waits for it.
func (p *process) kill() {
	if p != nil {
		_ = p.command.Process.Kill() // it may have ended
		_ = p.close()                // it was killed
	}
}

// pair is two processes that are measured together.
type pair struct {
	writer, reader *process
}

func startPair() (pair, error) {
	var p pair
	var err error
	if p.writer, err = startProcess(); err == nil {
		p.reader, err = startProcess()
	}
	if err != nil {
		return pair{}, errors.Join(err, p.close())
	}
	return p, nil
}

func (p pair) close() error { return errors.Join(p.writer.close(), p.reader.close()) }

// cpu returns the CPU time that each process has used so far.
func (p pair) cpu() (writer, reader time.Duration, err error) {
	w, err := p.writer.usage()
	if err != nil {
		return 0, 0, err
	}
	r, err := p.reader.usage()
	return w.CPU, r.CPU, err
}
