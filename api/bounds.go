package api

import (
	"fmt"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
)

// A Server keeps a reserve for the probes, the metrics, the command status and changes of the role,
// by two rules:
//
//   - Every other request holds a quota while it runs, and is refused if the quota is used up.
//   - The Server keeps more connections than all quotas can occupy, and a new connection displaces
//     one that holds no quota (connections.go).
//
// So the probes, the metrics and the status need no quota, and nothing can refuse them.

// These are the most that a Server does at once.
const (
	maxConnections       = 256
	maxOthersConnections = 192 // of all other hosts together
	maxHostConnections   = 64  // of one other host

	maxRequests = 128 // outside the reserve
	maxWatchers = 32
	maxStreams  = 8  // of entries or differences
	maxAsking   = 16 // requests that scan, or ask other members
	maxReserved = 16 // of each kind in the reserve that needs a quota
)

// A share says how much all hosts, all other hosts and one other host may have.
type share struct{ all, others, host int }

// shareOf leaves a quarter to this host, and lets one other host have a quarter.
func shareOf(most int) share { return share{most, most * 3 / 4, most / 4} }

// hostOf returns what counts as one host: an IPv4 address, or an IPv6 network of 64 bits,
// which one host may own as a whole. It is invalid for this host.
func hostOf(remote string) netip.Addr {
	at, err := netip.ParseAddrPort(remote)
	if err != nil { // a unix socket
		return netip.Addr{}
	}
	addr := at.Addr().Unmap().WithZone("")
	if addr.IsLoopback() {
		return netip.Addr{}
	}
	if addr.Is6() {
		return netip.PrefixFrom(addr, 64).Masked().Addr()
	}
	return addr
}

// A quota limits how many requests of one kind are in progress. Safe for concurrent use.
type quota struct {
	what string // what names the requests in a refusal.
	most share

	mu          sync.Mutex
	all, others int
	hosts       map[netip.Addr]int // hosts has only other hosts with a request in progress.
}

func newQuota(what string, most share) *quota {
	return &quota{what: what, most: most, hosts: make(map[netip.Addr]int)}
}

// take counts a request of a host, or returns the refusal for its client.
func (q *quota) take(from netip.Addr) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	const remedy = "ask again later, or send fewer at a time"
	remote := from.IsValid()
	switch {
	case q.all >= q.most.all:
		return fmt.Errorf("%d %s at once are the most: %s", q.most.all, q.what, remedy)
	case remote && q.others >= q.most.others:
		return fmt.Errorf("%d %s at once are the most for all other hosts: %s", q.most.others, q.what, remedy)
	case remote && q.hosts[from] >= q.most.host:
		return fmt.Errorf("%d %s at once are the most for one other host: %s", q.most.host, q.what, remedy)
	}
	q.all++
	if remote {
		q.others++
		q.hosts[from]++
	}
	return nil
}

func (q *quota) release(from netip.Addr) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.all--
	if !from.IsValid() {
		return
	}
	q.others--
	q.hosts[from]--
	if q.hosts[from] == 0 {
		delete(q.hosts, from)
	}
}

func (q *quota) inProgress() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.all
}

// load keeps what a Server does at once within its bounds. Safe for concurrent use.
type load struct {
	connections *connections

	requests                *quota
	watchers, streams, asks *quota // These requests count as requests, too.
	roles, progress         *quota // These are the parts of the reserve that start work in the Node.

	refusedRequests atomic.Uint64
}

func newLoad() *load {
	// One other host may have all that the other hosts get of one kind.
	kind := func(most int) share {
		s := shareOf(most)
		s.host = s.others
		return s
	}
	return &load{
		connections: newConnections(share{maxConnections, maxOthersConnections, maxHostConnections}),
		requests:    newQuota("requests", shareOf(maxRequests)),
		watchers:    newQuota("watchers", kind(maxWatchers)),
		streams:     newQuota("streams of entries or differences", kind(maxStreams)),
		asks:        newQuota("requests that scan or ask other members", kind(maxAsking)),
		roles:       newQuota("changes of the role", shareOf(maxReserved)),
		progress:    newQuota("queries of the first exchange", shareOf(maxReserved)),
	}
}

// take takes all of the quotas or none, and keeps the request's connection from being displaced
// until the first call of end.
func (l *load) take(r *http.Request, quotas ...*quota) (end func(), err error) {
	from, conn := hostOf(r.RemoteAddr), boundedConnOf(r)
	var taken []*quota
	release := func() {
		for _, q := range taken {
			q.release(from)
		}
	}
	for _, q := range quotas {
		// The total only leaves connections to the reserve. A program that serves the handler
		// with a server of its own has no bound on connections here, and so needs no total.
		if q == l.requests && conn == nil {
			continue
		}
		err = q.take(from)
		if err != nil {
			release()
			return nil, err
		}
		taken = append(taken, q)
	}
	err = conn.hold()
	if err != nil {
		release()
		return nil, err
	}
	return sync.OnceFunc(func() {
		conn.unhold()
		release()
	}), nil
}

// begin is take for a handler. If a quota is used up, begin answers the request and returns nil.
func (l *load) begin(w http.ResponseWriter, r *http.Request, quotas ...*quota) (end func()) {
	end, err := l.take(r, quotas...)
	if err != nil {
		l.refusedRequests.Add(1)
		w.Header().Set("Retry-After", "5")
		if r.ContentLength != 0 { // To keep the connection, net/http would wait for the body before it answers.
			w.Header().Set("Connection", "close")
		}
		answer(w, http.StatusServiceUnavailable, Error{err.Error()})
	}
	return end
}

// beginReserved is begin for a request that has a reserve, and needs the quotas only beyond that.
func (l *load) beginReserved(w http.ResponseWriter, r *http.Request, reserve *quota, quotas ...*quota) (end func()) {
	end, err := l.take(r, reserve)
	if err != nil {
		return l.begin(w, r, quotas...)
	}
	return end
}

// within lets h run only within a quota.
func (l *load) within(q *quota, h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		end := l.begin(w, r, q)
		if end == nil {
			return
		}
		defer end()
		h(w, r)
	}
}

// asking limits how many requests that scan or ask other members are in progress.
func (l *load) asking(h http.HandlerFunc) http.HandlerFunc { return l.within(l.asks, h) }
