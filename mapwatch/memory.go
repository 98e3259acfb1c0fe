//go:build linux

package mapwatch

import (
	"context"
	"errors"

	"golang.org/x/sys/unix"
)

// Reading the memory of an element takes about a sixth of the time that a Scan needs for it, and a
// Scan also walks the empty buckets. So it is worthwhile if one in memoryFill elements is in use.
const memoryFill = 8

// ScansMemory implements MemoryScanner.
func (m *hostMap) ScansMemory() bool {
	isFilled := int(m.scanned.Load()) >= max(chunkElements, m.shape.MaxEntries/memoryFill)
	return isFilled && !m.shape.IsPerCPU() && m.hasReadableMemory()
}

// hasReadableMemory reports whether the map has its elements in one array that readPage can copy.
func (m *hostMap) hasReadableMemory() bool {
	s := m.shape
	isHash := s.Type == TypeHash || s.Type == TypePerCPUHash
	preallocated := s.Evicts() || (isHash && m.m.Flags()&unix.BPF_F_NO_PREALLOC == 0)
	return preallocated && s.KeyBytes+s.ValueBytes <= searchBytes && !m.host.slices.refused.Load()
}

// ScanMemory implements MemoryScanner.
func (m *hostMap) ScanMemory(ctx context.Context, fn func(Page) error) error {
	buffer := make([]byte, sliceHeadBytes+sliceBytes)
	for first, total := 0, allocatedElements(m.m.Type(), m.shape.MaxEntries); first < total; {
		if err := ctx.Err(); err != nil {
			return err
		}
		page, err := m.readPage(first, total-first, buffer)
		if err == nil {
			err = fn(page)
		}
		if err != nil {
			return err
		}
		first += page.Len()
	}
	return nil
}

// InUse implements MemoryScanner.
func (m *hostMap) InUse(index int) (bool, error) {
	var buffer [2 * searchBytes]byte // The kernel's part of an element takes less than searchBytes.
	page, err := m.readPage(index, 1, buffer[:])
	return page.firstInUse, err
}

// readPage copies at most limit elements into buffer, from the index first on.
func (m *hostMap) readPage(first, limit int, buffer []byte) (Page, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.closed {
		return Page{}, errClosed("scan", m.shape)
	}
	table := kernelTable{fd: m.m.FD(), id: m.shape.ID, keyBytes: m.shape.KeyBytes}
	if !m.shape.IsPerCPU() {
		table.valueBytes = m.shape.ValueBytes
	}
	page, err := m.host.slices.read(table, first, limit, buffer)
	if err != nil {
		m.host.warnOnce("cannot search for new keys and changes in the kernel's memory, so scans copy whole maps, and come less often for large ones; "+
			"the search takes Linux 5.10 with BTF, CAP_PERFMON and no kernel lockdown", "map", m.shape.Target, "error", err)
		return page, errors.Join(ErrUnsupported, err)
	}
	return page, nil
}
