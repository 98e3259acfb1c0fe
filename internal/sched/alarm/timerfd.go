package alarm

import (
	"os"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// timerFD is an Alarm on a timerfd. The poller reports each expiry of it, so nobody has to read it.
type timerFD struct {
	file *os.File
	conn syscall.RawConn
	due  atomic.Pointer[time.Time] // due is nil while the Alarm is not set.
}

// InKernel returns an Alarm on a timerfd, or InGo if the process is out of descriptors. It is not set.
func InKernel() Alarm {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
	if err != nil {
		return InGo()
	}
	t := &timerFD{file: os.NewFile(uintptr(fd), "alarm")}
	t.conn, _ = t.file.SyscallConn() // It fails only for a nil file.
	return t
}

func (t *timerFD) Set(after time.Duration) {
	t.due.Store(new(time.Now().Add(after)))
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(max(int64(after), 1))} // 0 would stop the timer.
	// The call is raw for the reason that package clock gives. It fails only after Close.
	_ = t.conn.Control(func(fd uintptr) {
		_, _, _ = unix.RawSyscall6(unix.SYS_TIMERFD_SETTIME, fd, 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	})
}

func (t *timerFD) Wait() bool {
	return t.conn.Read(t.rings) == nil
}

// rings reports whether the time has come, and unsets the Alarm if so.
func (t *timerFD) rings(uintptr) bool {
	due := t.due.Load()
	return due != nil && time.Until(*due) <= 0 && t.due.CompareAndSwap(due, nil)
}

func (t *timerFD) Close() { t.file.Close() }
