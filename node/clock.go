package node

// readClocks updates the offset between boot clock and wall clock. Call it before wall,
// because the wall clock may have been set.
func (n *inventory) readClocks() {
	before := n.kernel.Now()
	wall := n.config.Now().UnixNano()
	n.time.Read(wall, before, n.kernel.Now())
}

// wall converts a boot time to the time for stamps.
func (n *inventory) wall(boot int64) int64 { return n.time.Wall(boot) }

// compareClocks compares this host's clock with those of the living members. If there are
// none, it takes those of the dead ones: a host that is cut off must not trust its own
// clock again if that was wrong.
func (n *inventory) compareClocks() {
	n.time.SetOthers(n.cluster.Clocks())
	n.time.LogChange(n.log)
}

// futureWindow returns how long a refused entry is reported, in nanoseconds: until
// anti-entropy should have offered it again. On average, it meets each member once in half
// as many rounds as there are others.
func (n *inventory) futureWindow() int64 {
	return int64(n.config.SyncInterval) * int64(max(3, 2*n.time.Others()))
}
