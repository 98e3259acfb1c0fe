package bpfmap

import "errors"

// TypeError is an ErrType with the reason.
type TypeError struct{ Why string }

func (e TypeError) Error() string { return ErrType.Error() + ": " + e.Why }

func (e TypeError) Unwrap() error { return ErrType }

// Sentinel errors. The error that wraps one says what was tried and what the
// user can do.
var (
	// ErrNotFound: the map has no such key, or the host has no such map.
	ErrNotFound = errors.New("not found")
	// ErrNotMap: the pinned object is not a map.
	ErrNotMap = errors.New("not a BPF map")
	// ErrType: values of this map type mean nothing on another host, or the
	// type is not supported yet.
	ErrType = errors.New("map type cannot be replicated")
	// ErrFull: the map has max_entries elements (E2BIG, ENOSPC), or it is an
	// array without this index.
	ErrFull = errors.New("map is full")
	// ErrFrozen: the map refuses writes from user space (EPERM after
	// BPF_MAP_FREEZE, or a BPF_F_RDONLY map).
	ErrFrozen = errors.New("map is frozen")
	// ErrGone: the handle no longer leads to a map.
	ErrGone = errors.New("map is gone")
	// ErrBusy: the kernel refused for now (EBUSY, EDEADLK, ETIMEDOUT, EAGAIN).
	// Retry later.
	ErrBusy = errors.New("map is busy")
	// ErrPermission: a capability is missing, or the lockdown policy forbids
	// it.
	ErrPermission = errors.New("not permitted")
	// ErrUnsupported: this kernel cannot do it.
	ErrUnsupported = errors.New("not supported by this kernel")
	// ErrInUse: another Watch, in this process or another one, uses the same
	// Options.Pins.
	ErrInUse = errors.New("in use")
	// ErrTarget: the text of the target is malformed.
	ErrTarget = errors.New("malformed target")
)
