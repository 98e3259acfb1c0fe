//go:build linux

package capture

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/mapgossip/mapgossip/internal/bpf/bpfmap"
	"github.com/mapgossip/mapgossip/mapwatch/internal/sys"
)

// gracePeriods waits for RCU grace periods. When a grace period ends, the ring has the records of all writes
// that began before the period; Batch.Upto lists the exceptions. inFlight gives the same guarantee sooner
// and without interrupting each CPU, but not on all kernels.
//
// Preemption or a stalled virtual CPU can delay a writer between its write and its record, so no fixed wait
// is long enough. A grace period is, because write and record share one RCU read section. System calls hold
// rcu_read_lock around the map's function (bpf_map_update_value, map_delete_elem and
// map_lookup_and_delete_elem in kernel/bpf/syscall.c). Programs run under that lock or with softirqs off,
// which synchronize_rcu also waits for since Linux 4.20. Two cases are not covered: sleepable programs run
// under rcu_read_lock_trace, and system calls that update per-CPU maps or read batches run the hook outside
// their read section.
//
// User space can wait for a grace period by updating a map of maps.
// maybe_wait_bpf_programs in kernel/bpf/syscall.c calls synchronize_rcu, so
// that no program still uses the old inner map when the call returns. This was
// checked in 5.10, 6.1, 6.12 and 7.0; since 6.8 it needs a successful update.
//
// gracePeriods is not safe for concurrent use.
type gracePeriods struct {
	outer, inner *ebpf.Map
	done         chan error // done receives the result of each grace period.
	running      bool       // running is set from start until the caller has received the result.
}

// firstGraceWait limits how long the first grace period delays the start of a watch.
const firstGraceWait = time.Second

// newGracePeriods starts a grace period, to check that this works, and waits for
// it for at most firstGraceWait. If it lasts longer, running is true. Errors:
// ErrPermission, ErrUnsupported.
func newGracePeriods() (*gracePeriods, error) {
	inner := &ebpf.MapSpec{Name: "mapgossip_inner", Type: ebpf.Array, KeySize: 4, ValueSize: 4, MaxEntries: 1}
	outer := &ebpf.MapSpec{Name: "mapgossip_rcu", Type: ebpf.ArrayOfMaps, KeySize: 4, ValueSize: 4, MaxEntries: 1, InnerMap: inner}
	g := &gracePeriods{done: make(chan error, 1)}
	var err error
	if g.inner, err = ebpf.NewMap(inner); err != nil {
		return nil, explainNoGrace(err)
	}
	if g.outer, err = ebpf.NewMap(outer); err != nil {
		return nil, errors.Join(explainNoGrace(err), g.inner.Close())
	}
	g.start(func() {})
	select {
	case err := <-g.done:
		g.running = false
		if err != nil {
			g.close()
			return nil, explainNoGrace(err)
		}
	case <-time.After(firstGraceWait):
	}
	return g, nil
}

func explainNoGrace(err error) error {
	const action = "wait for writers by an update of a map of maps"
	if denial := sys.ExplainSELinux(err); denial != nil {
		return fmt.Errorf("%s: %w", action, denial)
	}
	if errors.Is(err, unix.EPERM) {
		return fmt.Errorf("%s: %w", action, sys.ExplainNoBPF())
	}
	return fmt.Errorf("%s: %w: %w", action, err, bpfmap.ErrUnsupported)
}

// wait returns after a grace period that began after the call.
func (g *gracePeriods) wait() error {
	value := binary.NativeEndian.AppendUint32(nil, uint32(g.inner.FD()))
	return sys.Element(unix.BPF_MAP_UPDATE_ELEM, g.outer.FD(), make([]byte, 4), value, unix.BPF_ANY)
}

// start waits for a grace period in a new goroutine, sends the result to g.done and calls wake. A failure,
// such as ENOMEM, is reported after a pause, so the caller can retry without spinning.
func (g *gracePeriods) start(wake func()) {
	g.running = true
	go func() {
		err := g.wait()
		if err != nil {
			time.Sleep(idleWait)
		}
		g.done <- err
		wake()
	}()
}

// close does not wait for a grace period in progress, which takes seconds on an
// overloaded host. The maps are closed after it.
func (g *gracePeriods) close() {
	closeMaps := func() {
		g.outer.Close()
		g.inner.Close()
	}
	if !g.running {
		closeMaps()
		return
	}
	go func() {
		<-g.done
		closeMaps()
	}()
}
