package fakefs

import "slices"

// Stall makes the operations block until Resume or Kill. Without ops it applies to all that
// change the disk, as on a frozen file system.
func (d *Disk) Stall(ops ...Op) {
	if len(ops) == 0 {
		ops = []Op{Lock, Create, Append, Write, Sync, Rename, Remove, SyncDir}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stalls = slices.Concat(d.stalls, ops)
}

// Resume ends all stalls.
func (d *Disk) Resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stalls = nil
	d.resumed.Broadcast()
}

// ReadMark returns the text of the last SetMark since the last power cut.
func (m *Mount) ReadMark() string {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	return m.disk.mark
}

// SetMark stands in for the BPF file system, where an agent notes that its saved state is outdated.
// No fault of the Disk affects it.
func (m *Mount) SetMark(text string) error {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	if m.dead {
		return ErrKilled
	}
	m.disk.mark = text
	return nil
}
