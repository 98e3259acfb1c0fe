package agenttest

import (
	"bytes"
	"sync"
	"syscall"
	"time"
)

// Process is a command that runs or has ended. Programs that have no testing.T use it in place of
// an [Agent]. It is safe for concurrent use.
type Process struct {
	PID int // in the PID namespace of its host
	Log *Log

	command Command
	done    chan struct{}
	err     error // set before done is closed
}

// Launch starts a command. The caller must end the process.
func Launch(c Command) (_ *Process, err error) {
	p := &Process{Log: new(Log), command: c, done: make(chan struct{})}
	if p.PID, err = c.start(p.Log); err != nil {
		return nil, err
	}
	go func() {
		defer close(p.done)
		p.err = c.wait()
	}()
	return p, nil
}

// Signal fails if the process has ended.
func (p *Process) Signal(s syscall.Signal) error { return p.command.signal(s) }

// Done is closed when the process has ended and its log is complete.
func (p *Process) Done() <-chan struct{} { return p.done }

// Ended reports whether Done is closed.
func (p *Process) Ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// Wait waits for the end of the process, and returns an error for [ExitCode].
func (p *Process) Wait() error {
	<-p.done
	return p.err
}

// Close kills the process unless it has ended, and waits for its end.
func (p *Process) Close() {
	if !p.Ended() {
		_ = p.Signal(syscall.SIGKILL) // The process may just have ended.
	}
	<-p.done
}

func (p *Process) endsWithin(limit time.Duration) bool {
	select {
	case <-p.done:
		return true
	case <-time.After(limit):
		return false
	}
}

// Log keeps what a process prints. The zero value is ready for use. It is safe for concurrent use.
type Log struct {
	mu   sync.Mutex
	text bytes.Buffer
}

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}
