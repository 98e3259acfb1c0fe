package agenttest

import (
	"context"
	"errors"
	"io"
	"net"
	"os/exec"
	"runtime"
	"syscall"
	"time"

	"github.com/mapgossip/mapgossip/test/lab"
)

// Command is an agent's command on its host, before the start. It can be started once.
type Command interface {
	start(log io.Writer) (pid int, err error)
	wait() error
	signal(syscall.Signal) error
	dial(ctx context.Context, network, address string) (net.Conn, error)
}

// Local returns a command on this machine, which never outlives the calling process. The agent's
// log stays empty if the caller has set c.Stderr.
func Local(c *exec.Cmd) Command { return local{c, make(chan error, 1)} }

type local struct {
	*exec.Cmd
	ended chan error
}

func (c local) start(log io.Writer) (int, error) {
	if c.Stderr == nil {
		c.Stderr = log
	}
	if c.SysProcAttr == nil {
		c.SysProcAttr = new(syscall.SysProcAttr)
	}
	c.SysProcAttr.Pdeathsig = syscall.SIGKILL
	c.WaitDelay = time.Minute // A child of the agent may keep the log open.
	started := make(chan error)
	go func() {
		// The kernel sends Pdeathsig when the thread ends that has started the process.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		started <- c.Start()
		c.ended <- c.Wait()
	}()
	if err := <-started; err != nil {
		return 0, err
	}
	return c.Process.Pid, nil
}

func (c local) wait() error                   { return <-c.ended }
func (c local) signal(s syscall.Signal) error { return c.Process.Signal(s) }

func (local) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, address)
}

// InLab returns a command on a host of a lab.
func InLab(h *lab.Host, argv ...string) Command {
	return inLab{h.Command(context.Background(), argv...), h}
}

type inLab struct {
	*lab.Cmd
	host *lab.Host
}

func (c inLab) start(log io.Writer) (int, error) {
	c.Stdout, c.Stderr = log, log
	if err := c.Start(); err != nil {
		return 0, err
	}
	return c.PID(), nil
}

func (c inLab) wait() error { return c.Wait() }

func (c inLab) signal(s syscall.Signal) error {
	if s == syscall.SIGKILL {
		return c.Kill() // This also ends the agent's children.
	}
	return c.Signal(s)
}

func (c inLab) dial(ctx context.Context, network, address string) (net.Conn, error) {
	return c.host.DialContext(ctx, network, address)
}

// ExitCode returns the exit code in the error of a command, on this machine or in a lab. It returns
// -1 if the command did not run, or if a signal ended it.
func ExitCode(err error) int {
	if err == nil {
		return 0
	}
	if exit, is := errors.AsType[*exec.ExitError](err); is {
		return exit.ExitCode()
	}
	if exit, is := errors.AsType[*lab.ExitError](err); is {
		return exit.Code
	}
	return -1
}
