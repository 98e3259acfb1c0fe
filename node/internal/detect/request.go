package detect

import (
	"context"

	"github.com/mapgossip/mapgossip/internal/reconcile"
)

// Request is a scan that one or more callers wait for. Its methods do nothing on a nil Request.
type Request struct {
	Findings reconcile.Findings
	// Done is closed when the scan has ended. Keys that differed may still wait for the lookup that
	// confirms their value.
	Done chan struct{}
	Err  error // Err says why the scan has failed. It is set before Done is closed.

	full bool // A caller wants a full scan at full speed.
}

// report returns the Findings in which the requested scan counts differences, or nil for a nil Request.
func (a *Request) report() *reconcile.Findings {
	if a == nil {
		return nil
	}
	return &a.Findings
}

// end reports the end of the scan to the callers that wait.
func (a *Request) end(err error) {
	if a != nil {
		a.Err = err
		close(a.Done)
	}
}

// Request asks for a scan that finds all changes so far. That is a regular scan within the budget,
// or with full a full scan at full speed. If another scan is running, the requested scan starts after
// it, and all callers in the meantime get the same Request. The map must have a kernel map.
func (sc *Scanner) Request(ctx context.Context, m *Map, full bool) *Request {
	if m.requested == nil {
		m.requested = &Request{Done: make(chan struct{})}
	}
	request := m.requested
	request.full = request.full || full
	sc.start(ctx, m)
	return request
}

// RefuseRequest ends a Request whose scan has not begun, because the map has lost its kernel map.
func (m *Map) RefuseRequest(why error) {
	m.requested.end(why)
	m.requested = nil
}
