//go:build guest

package capture_test

import (
	"errors"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/features"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// TestInFlight: writes whose hooks are late are seen in progress, also after the
// trampoline got another image, and no longer once they are over. A thread that
// changes its CPU while it reads a batch does not disturb that.
func TestInFlight(t *testing.T) {
	h := openTestHost(t)
	m, opened := newTestMap(t, h, 4, 4, 4)
	w := startTestWatch(t, h, mapwatch.Options{Mode: mapwatch.ModeFexit}, opened)
	f, err := internals(w.Watch).OpenInFlight()
	if version, e := features.LinuxVersionCode(); e == nil && version < 5<<16|19<<8 {
		if !errors.Is(err, mapwatch.ErrUnsupported) {
			t.Errorf("openInFlight: %v, want ErrUnsupported", err)
		}
		return
	}
	must(t, err)
	defer f.Close()

	looks := func(want bool) {
		t.Helper()
		for deadline := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Millisecond) {
			over, err := f.Done()
			must(t, err)
			if over == want {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("writes over: %t, all the time", over)
			}
			if over {
				f.Begin()
			}
		}
	}
	f.Begin()
	looks(true)

	objects := newWriters(t)
	must(t, objects.Delaying.Set(uint32(1)))
	late, err := link.AttachTracing(link.TracingOptions{Program: objects.DelayAfter})
	must(t, err)
	stop := make(chan struct{})
	var writer sync.WaitGroup
	writer.Go(func() { countUp(t, m, key32(1), stop) })
	f.Begin()
	looks(false)
	must(t, late.Close())
	close(stop)
	writer.Wait()
	f.Begin()
	looks(true)
	readBatchMoving(t, m)
	f.Begin()
	looks(true)
}

// readBatchMoving reads elements of m, which has some, in a thread that enters the
// kernel on CPU 0 and leaves it on CPU 1. In between, it waits for a page
// (userfaultfd).
func readBatchMoving(t *testing.T, m *ebpf.Map) {
	t.Helper()
	keys, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	must(t, err)
	defer unix.Munmap(keys)
	fd, _, errno := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC, 0, 0)
	if errno != 0 {
		t.Fatalf("userfaultfd: %v", errno)
	}
	defer unix.Close(int(fd))
	control := func(request uintptr, argument [4]uint64) {
		t.Helper()
		if _, _, errno := unix.Syscall(unix.SYS_IOCTL, fd, request, uintptr(unsafe.Pointer(&argument))); errno != 0 {
			t.Fatalf("ioctl %#x: %v", request, errno)
		}
	}
	start, size := uint64(uintptr(unsafe.Pointer(&keys[0]))), uint64(len(keys))
	control(0xc018aa3f, [4]uint64{0xaa})           // UFFDIO_API
	control(0xc020aa00, [4]uint64{start, size, 1}) // UFFDIO_REGISTER: missing pages

	move := func(thread, cpu int) {
		var cpus unix.CPUSet
		cpus.Set(cpu)
		if err := unix.SchedSetaffinity(thread, &cpus); err != nil {
			t.Error(err)
		}
	}
	thread, read := make(chan int), make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread ends with its CPU
		move(0, 0)
		thread <- unix.Gettid()
		// The call is direct, so that the kernel is the first to touch the page of keys.
		attr := struct {
			_, out, keys, values *byte
			count, fd            uint32
			_, _                 uint64
		}{out: &make([]byte, 4)[0], keys: &keys[0], values: &make([]byte, 16)[0], count: 4, fd: uint32(m.FD())}
		_, err := sys.BPF(unix.BPF_MAP_LOOKUP_BATCH, unsafe.Pointer(&attr), unsafe.Sizeof(attr))
		read <- err
	}()
	reader := <-thread
	waits := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
	for n := 0; n == 0; {
		if n, err = unix.Poll(waits, int(guestPatience.Milliseconds())); n == 0 && !errors.Is(err, unix.EINTR) {
			t.Fatalf("the reader needs no page: %v", err)
		}
	}
	move(reader, 1)
	control(0xc020aa04, [4]uint64{start, size})                    // UFFDIO_ZEROPAGE
	if err := <-read; err != nil && !errors.Is(err, unix.ENOENT) { // ENOENT: these were all
		t.Error(err)
	}
}
