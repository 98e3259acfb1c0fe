package mapwatch

import "github.com/mapgossip/mapgossip/internal/bpf/bpfmap"

// Shape describes a map. See [bpfmap.Shape].
type Shape = bpfmap.Shape

// Mode is a way to capture changes. See [bpfmap.Mode].
type Mode = bpfmap.Mode

// Reason says why changes are not captured in a better way. See [bpfmap.Reason].
type Reason = bpfmap.Reason

// Options configures a Watch. See [bpfmap.Options].
type Options = bpfmap.Options

// TypeError is an ErrType with the reason. See [bpfmap.TypeError].
type TypeError = bpfmap.TypeError

// Batch holds the changes that a Watch delivers together. See [bpfmap.Batch].
type Batch = bpfmap.Batch

// Change is one captured change. See [bpfmap.Change].
type Change = bpfmap.Change

// Kind says what a Change did to its key. See [bpfmap.Kind].
type Kind = bpfmap.Kind

// Context identifies the thread or interrupt that made a Change. See [bpfmap.Context].
type Context = bpfmap.Context

// Source says whether a system call or a program made a Change. See [bpfmap.Source].
type Source = bpfmap.Source

// Counts holds the capture counters of one map. See [bpfmap.Counts].
type Counts = bpfmap.Counts

// These are the map types that can be replicated. Package bpfmap documents them.
const (
	TypeHash          = bpfmap.TypeHash
	TypeLRUHash       = bpfmap.TypeLRUHash
	TypeArray         = bpfmap.TypeArray
	TypeLPMTrie       = bpfmap.TypeLPMTrie
	TypeRHash         = bpfmap.TypeRHash
	TypePerCPUHash    = bpfmap.TypePerCPUHash
	TypeLRUPerCPUHash = bpfmap.TypeLRUPerCPUHash
	TypePerCPUArray   = bpfmap.TypePerCPUArray
)

// These are the capture modes. Package bpfmap documents them.
const (
	ModeAuto   = bpfmap.ModeAuto
	ModeFexit  = bpfmap.ModeFexit
	ModeFentry = bpfmap.ModeFentry
	ModeScan   = bpfmap.ModeScan
)

// These are the kinds of a Change. Package bpfmap documents them.
const (
	Updated = bpfmap.Updated
	Deleted = bpfmap.Deleted
	Touched = bpfmap.Touched
	Evicted = bpfmap.Evicted
)

// These are the origins of a Change. Package bpfmap documents them.
const (
	ContextUnknown  = bpfmap.ContextUnknown
	SourceUnknown   = bpfmap.SourceUnknown
	SourceSyscall   = bpfmap.SourceSyscall
	SourceProgram   = bpfmap.SourceProgram
	SourceInterrupt = bpfmap.SourceInterrupt
)

// These are the sentinel errors. Package bpfmap documents them.
var (
	ErrNotFound    = bpfmap.ErrNotFound
	ErrNotMap      = bpfmap.ErrNotMap
	ErrType        = bpfmap.ErrType
	ErrFull        = bpfmap.ErrFull
	ErrFrozen      = bpfmap.ErrFrozen
	ErrGone        = bpfmap.ErrGone
	ErrBusy        = bpfmap.ErrBusy
	ErrPermission  = bpfmap.ErrPermission
	ErrUnsupported = bpfmap.ErrUnsupported
	ErrInUse       = bpfmap.ErrInUse
	ErrTarget      = bpfmap.ErrTarget
)

// NameBytes is how many bytes of a map's name the kernel keeps.
const NameBytes = bpfmap.NameBytes
