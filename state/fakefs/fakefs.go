// Package fakefs is a state.FS in memory, for tests. It has the names that the first release had
// at this path. Package node/state/fakefs does the work, and has the contracts.
package fakefs

import "github.com/mapgossip/mapgossip/node/state/fakefs"

type (
	// Disk holds the files.
	Disk = fakefs.Disk
	// Mount is the view that one process has of a Disk.
	Mount = fakefs.Mount
	// Dice decides what a power cut leaves.
	Dice = fakefs.Dice
	// Op is an operation that Disk.Fail can make fail.
	Op = fakefs.Op
)

// The operations.
const (
	Lock    = fakefs.Lock
	Create  = fakefs.Create
	Append  = fakefs.Append
	Write   = fakefs.Write
	Sync    = fakefs.Sync
	Read    = fakefs.Read
	Rename  = fakefs.Rename
	Remove  = fakefs.Remove
	List    = fakefs.List
	SyncDir = fakefs.SyncDir
)

// ErrKilled is the error of a Mount whose process was killed.
var ErrKilled = fakefs.ErrKilled

// New returns an empty Disk.
func New() *Disk { return fakefs.New() }
