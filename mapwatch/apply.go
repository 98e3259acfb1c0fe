//go:build linux

package mapwatch

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

const (
	// One batch call takes at most applyOps elements and applyBytes bytes,
	// which bounds the copy of keys and values. Longer batches are not faster
	// (BenchmarkApply).
	applyOps   = 1024
	applyBytes = 1 << 20
)

// applyBatch is a copy of ops in the flat form that a batch call takes.
type applyBatch struct {
	keys, values []byte
}

// fill copies ops. Where a delete writes zeros, it gets them as its value.
func (b *applyBatch) fill(ops []Op, zeros []byte) {
	b.keys, b.values = b.keys[:0], b.values[:0]
	for i := range ops {
		op := &ops[i]
		b.keys = append(b.keys, op.Key...)
		if op.Delete {
			b.values = append(b.values, zeros...)
		} else {
			b.values = append(b.values, op.Value...)
		}
	}
}

// Apply implements Map. Only consecutive ops of one kind share a batch, so the
// map has the same states as if each op were written alone. Applies of all maps
// of a Host wait for each other. In an array, a delete writes zeros and is an
// update for the kernel.
func (m *hostMap) Apply(ops []Op) {
	if len(ops) == 0 {
		return
	}
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed || !m.host.write(func() { m.applyAll(ops) }) {
		for i := range ops {
			ops[i].Err = errClosed(verbOf(ops[i]), m.shape)
		}
	}
}

func (m *hostMap) applyAll(ops []Op) {
	spreads := m.spreader != nil && m.spreader.thread.lock() == nil
	if spreads {
		defer m.spreader.thread.release()
	}
	for len(ops) > 0 {
		if ops[0].Err = m.checkSizes(&ops[0]); ops[0].Err != nil {
			ops = ops[1:]
			continue
		}
		m.shortage.pauses = 0
		n := m.runLength(ops)
		if spreads && !ops[0].Delete {
			n = m.spreader.step(n)
		}
		if ops[0].IfAbsent { // A batch does not take BPF_NOEXIST.
			m.applySingly(ops[:n])
		} else if ops[0].Keep != nil {
			m.applyKeeping(ops[:n])
		} else if ops[0].IfPresent { // Nor does a batch take BPF_EXIST.
			m.applySingly(ops[:n])
		} else {
			m.applyRun(ops[:n])
		}
		ops = ops[n:]
	}
}

// runLength returns how many of the first ops fit one batch call, at least 1.
func (m *hostMap) runLength(ops []Op) int {
	most := min(len(ops), applyOps, max(1, applyBytes/(m.shape.KeyBytes+m.shape.ElementBytes())))
	n := 1
	for n < most && m.updates(&ops[n]) == m.updates(&ops[0]) && (ops[n].Keep == nil) == (ops[0].Keep == nil) &&
		ops[n].IfAbsent == ops[0].IfAbsent && ops[n].IfPresent == ops[0].IfPresent && m.checkSizes(&ops[n]) == nil {
		n++
	}
	return n
}

// updates reports whether op is an update for the kernel.
func (m *hostMap) updates(op *Op) bool { return !op.Delete || m.shape.IsArray() }

// applyRun writes ops, which are all updates or all deletes, and sets each Err.
func (m *hostMap) applyRun(ops []Op) {
	if len(ops) == 1 || m.noBatch.Load() {
		m.applySingly(ops)
		return
	}
	b := &m.host.writer.batch
	b.fill(ops, m.zeros)
	keyBytes, valueBytes := m.shape.KeyBytes, m.shape.ElementBytes()
	tries := 0
	for done := 0; done < len(ops); {
		keys := b.keys[done*keyBytes:]
		var values []byte
		if m.updates(&ops[0]) {
			values = b.values[done*valueBytes:]
		}
		n, err := m.writeBatch(m.m.FD(), keys, values, len(ops)-done, m.lock)
		for i := range ops[done : done+n] {
			m.finish(&ops[done+i], nil)
		}
		done += n
		if n > 0 {
			tries = 0
		}
		if err == nil {
			if n == 0 { // no kernel does this; it would loop forever
				err = unix.EIO
			} else {
				continue
			}
		}
		switch {
		case m.awaitRetry(err, &tries):
			continue
		case errors.Is(err, unix.EINVAL), errors.Is(err, errNotSupp):
			// Either the kernel has no batch operation for this map, or it
			// refuses this one element. A single write shows which.
			m.applySingly(ops[done : done+1])
			if ops[done].Err == nil {
				m.noBatch.Store(true)
				m.applySingly(ops[done+1:])
				return
			}
		case errors.Is(err, unix.EPERM), errors.Is(err, unix.EBADF):
			// The error is not about this element: all others would get it,
			// too.
			err = m.explain(verbOf(ops[done]), err)
			for i := range ops[done:] {
				ops[done+i].Err = err
			}
			return
		default:
			m.finish(&ops[done], err)
		}
		done++
		tries = 0
	}
}

func (m *hostMap) applySingly(ops []Op) {
	for i := range ops {
		op := &ops[i]
		flags := m.lock
		if op.IfAbsent {
			flags |= unix.BPF_NOEXIST
		}
		if op.IfPresent {
			flags |= unix.BPF_EXIST
		}
		for tries := 0; ; {
			err := m.write(m.m.FD(), m.kernelOp(*op), flags)
			if !m.awaitRetry(err, &tries) {
				m.finish(op, err)
				break
			}
		}
	}
}

// kernelOp returns op in the form that the kernel takes.
func (m *hostMap) kernelOp(op Op) Op {
	if op.Delete && m.updates(&op) {
		op.Delete, op.Value = false, m.zeros
	}
	return op
}

// finish sets the results of op to the kernel's answer err.
func (m *hostMap) finish(op *Op, err error) {
	op.Err, op.Missing = nil, false
	if err != nil {
		op.Err, op.Missing = m.outcome(*op, err), op.Delete && errors.Is(err, unix.ENOENT)
	}
}

// outcome returns the Err of op for the kernel's answer err.
func (m *hostMap) outcome(op Op, err error) error {
	if err == nil || op.Delete && errors.Is(err, unix.ENOENT) {
		return nil
	}
	if op.IfAbsent && errors.Is(err, unix.EEXIST) {
		return ErrExists
	}
	if op.IfPresent && errors.Is(err, unix.ENOENT) {
		return ErrNotFound
	}
	return m.explain(verbOf(op), err)
}

func (m *hostMap) checkSizes(op *Op) error {
	s := &m.shape
	valueBytes := s.ElementBytes()
	if op.Keep != nil && (op.Delete || len(op.Keep) != valueBytes) {
		return fmt.Errorf("%s map %s: %d bytes say what to keep of a value of %d", verbOf(*op), s.Target, len(op.Keep), valueBytes)
	}
	if len(op.Key) == s.KeyBytes && (op.Delete || len(op.Value) == valueBytes) {
		return nil
	}
	return fmt.Errorf("%s map %s: key has %d bytes and value %d, this map has %d and %d", verbOf(*op), s.Target, len(op.Key), len(op.Value), s.KeyBytes, valueBytes)
}

func verbOf(op Op) string {
	if op.Delete {
		return "delete from"
	}
	return verbUpdate
}
