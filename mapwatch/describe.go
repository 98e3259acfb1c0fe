package mapwatch

// Description is what Kernel.Describe finds at a target.
type Description struct {
	ID uint32 // the kernel's number for this map
	// Globals: the map is a data section of a program, with its global variables.
	Globals bool
	// Frozen: user space can no longer write to the map (BPF_MAP_FREEZE).
	Frozen bool
	// ReadOnly is why this process may only read the map, and the remedy. It is empty if the process may write.
	ReadOnly string
}
