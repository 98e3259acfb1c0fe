package sys

import "github.com/mapgossip/mapgossip/internal/bpf/bpfmap"

// Refusal is an error that says why this host cannot run our programs. It keeps the cause and the
// remedy apart, so that a status can show the cause alone.
type Refusal struct {
	Cause  string
	Detail string // Detail explains Cause, and may be empty.
	Remedy string // Remedy may be empty. It never advises scans, which the caller may use already.
	// Forbidden makes the error match ErrPermission instead of ErrUnsupported.
	Forbidden bool
}

func (r Refusal) Error() string {
	text := r.Cause
	if r.Detail != "" {
		text += " (" + r.Detail + ")"
	}
	if r.Remedy != "" {
		text += "; " + r.Remedy
	}
	return text
}

func (r Refusal) Unwrap() error {
	if r.Forbidden {
		return bpfmap.ErrPermission
	}
	return bpfmap.ErrUnsupported
}
