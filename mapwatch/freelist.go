package mapwatch

// FreeList is a queue or a stack (BPF_MAP_TYPE_QUEUE, BPF_MAP_TYPE_STACK) in which programs keep
// what they may use: ports, addresses, indexes. A program pops one for each new connection, and
// pushes it back when that has ended. It is safe for concurrent use.
//
// Errors wrap ErrGone after Close, and ErrPermission if this process may not write the list.
type FreeList interface {
	// Shape describes the list. It has no keys.
	Shape() Shape
	// Next returns what the next Pop would. ErrNotFound: the list is empty.
	Next() ([]byte, error)
	// Pop takes the next one out. ErrNotFound: the list is empty.
	Pop() ([]byte, error)
	// Push puts one back: to the end of a queue, on top of a stack. ErrFull: there are MaxEntries.
	Push(value []byte) error
	// Current is like Map.Current.
	Current() error
	Close() error
}

// The types of a FreeList, as bpftool prints them.
const (
	TypeQueue = "queue"
	TypeStack = "stack"
)

// IsFreeList reports whether a type of map is that of a FreeList.
func IsFreeList(mapType string) bool { return mapType == TypeQueue || mapType == TypeStack }
