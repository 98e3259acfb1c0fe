package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// health says what is wrong with a map: for the status, the log and the other members. Only the
// event loop uses it.
type health struct {
	clock   *clocks
	maps    *table
	on      *feature.Hooks
	cluster *gossip.Cluster
	capture interface {
		Watermark() int64
		fault() error
	}
	expireProblem func(*feature.Map) string // expireProblem reports a problem that leaves no entry missing.
}

// problem returns what is wrong with a map, or nil. It is called each second, so it reads
// no counts from the kernel.
func (h *health) problem(b *binding) error {
	if err := h.entryProblem(b); err != nil {
		return err
	}
	if text := h.expireProblem(&b.Map); text != "" {
		return errors.New(text)
	}
	return nil
}

// entryProblem is problem without what leaves no entry missing.
func (h *health) entryProblem(b *binding) error {
	pending, reason := b.State.Backlog.Pending()
	blocked := b.survey.Obstacles(b.State).Blocked
	shape := b.HostShape()
	entries, _ := b.State.Store.Len()
	entries += b.Translation().Subset().Private()
	boundOnStandby := b.State.Standby.On() && b.Kernel != nil
	switch fault := h.fault(b); {
	case fault != nil:
		return fault
	case len(b.futures) > 0:
		return errors.New(b.futures.Describe(h.clock.wall(h.clock.now()), h.clock.maxSkew))
	case boundOnStandby && b.frozen: // on standby, no refused write shows it
		return errors.New("on standby, and a takeover could write nothing: the map is frozen, or the agent may only read it; 'mapgossip agent --check' has the remedy")
	case boundOnStandby && !shape.Evicts() && entries > shape.MaxEntries:
		return fmt.Errorf("on standby, and too small for a takeover: there are %d entries and room for %d; make the map larger", entries, shape.MaxEntries)
	case blocked.Entries > 0:
		return fmt.Errorf("on standby, and a takeover could not write %s: %w", phrase.Agree(blocked.Entries, "entry", "entries"), blocked.Why)
	case reason != nil:
		return fmt.Errorf("%s not in the kernel map: %w", phrase.Agree(pending, "entry is", "entries are"), reason)
	}
	return nil
}

// survey continues the walk over a map's entries that counts those which cannot be written to the
// kernel (hostmap.Survey).
func (h *health) survey(_ context.Context, m *feature.Map, now int64) {
	if b := h.maps.bindingOf(m); b.Stage == feature.Live {
		b.survey.Step(hostmap.Bound{Map: b.Kernel, State: b.State}, now)
	}
}

// fault returns why the agent cannot serve a map as it is configured, or nil.
func (h *health) fault(b *binding) error {
	if b.isDetached() {
		return fmt.Errorf("%w; the agent still replicates the kernel map that was there", b.gone)
	}
	if b.next != nil && b.next.Shape().ID == b.Shape.ID { // The kernel map stays, and only gets other fields.
		return nil
	}
	if err := cmp.Or(b.gone, b.refusal); err != nil {
		return err
	}
	if err := h.capture.fault(); err != nil && b.Kernel != nil {
		return err
	}
	return cmp.Or(b.Translation().TableError(), h.on.FirstFault(&b.Map))
}

// readiness returns which verdicts, such as ready or in sync, fail because a map has a problem, or
// has not had its first scan. The result 0 fails none.
func (h *health) readiness(b *binding) status.Severity {
	switch {
	case b.Stage == feature.Waiting && errors.Is(b.gone, mapwatch.ErrNotFound): // there is nothing to fill
		return 0
	case h.entryProblem(b) == nil && h.expireProblem(&b.Map) != "": // the map lacks no entry
		return 0
	case h.onlyFull(b) && !h.cluster.Replaceable(b.Name): // a full host serves more connections than no host
		return status.OutOfSync
	case h.onlyEntriesWait(b):
		return status.NotReady
	}
	return status.NotReady | status.BlocksRollout
}

// onlyFull reports whether the map is in service, and its only problem is that the kernel map is full.
func (h *health) onlyFull(b *binding) bool {
	_, refusal := b.State.Backlog.Pending()
	full := errors.Is(refusal, mapwatch.ErrFull) && h.onlyEntriesWait(b)
	return full && len(b.futures) == 0 && !b.State.Standby.On()
}

// onlyEntriesWait reports whether the agent serves the map as configured, and writes are refused only
// for reasons that no restart fixes. These are a full map, an interface or table row that this host
// does not have, and a local element with the same key that MapOptions.Only excludes from replication.
func (h *health) onlyEntriesWait(b *binding) bool {
	_, refusal := b.State.Backlog.Pending()
	served := b.Stage == feature.Live && h.fault(b) == nil
	return served && (refusal == nil || outlastsRestart(refusal))
}

// outlastsRestart reports whether the write would be refused again after a restart.
func outlastsRestart(refusal error) bool {
	return errors.Is(refusal, mapwatch.ErrFull) || schema.IsMissing(refusal) || errors.Is(refusal, hostmap.ErrPrivate)
}

// unsettledLimit is how long an unsettled key may wait for the kernel's records, or for its lookup,
// before it counts as missing. A key that is just being written is normally unsettled for some
// milliseconds.
const unsettledLimit = time.Second

// missing returns what a kernel map of this host should hold and does not, and what is undecided.
func (h *health) missing(b *binding) gossip.Missing {
	m := gossip.Missing{Waiting: h.undecided(b)}
	if b.Direction == DirectionSend {
		return m // The kernel map holds only what this host's programs write.
	}
	o := b.survey.Obstacles(b.State)
	m.Unresolved = o.Excused.Entries
	m.Waiting += o.Blocked.Entries + b.State.Backlog.Refused() + b.State.Conns.Stale.Withheld()
	m.Waiting += b.counts.missingSums()
	// On standby, the entries beyond an LRU map's capacity count as missing, because a takeover
	// would evict them.
	if recent, excess := b.State.LRU.Cache.Missing(); b.State.Standby.On() {
		m.Waiting += excess
		m.Evicted = recent
	} else {
		m.Evicted = max(recent, excess)
	}
	if b.Stage == feature.Bound || b.Stage == feature.Importing { // a new kernel map is filled once its changes are captured
		waiting, _ := b.State.Backlog.Pending()
		m.Waiting = max(m.Waiting, waiting)
	}
	return m
}

// undecided counts the keys in which this host may differ from the others even after a complete
// exchange: the store has not merged their entries, or lacks a change of the kernel map.
func (h *health) undecided(b *binding) int {
	keys := len(b.futures) + b.State.Conns.Preexisting.Disputes() + b.State.Start.FirstRead.Disputes()
	unsettled := &b.State.Unsettled
	if h.capture.Watermark() == 0 || (unsettled.Len() > 0 && unsettled.PendingFor(h.clock.now()) > unsettledLimit) {
		keys += unsettled.Len()
	}
	return keys
}

// reportMissing tells the cluster about those of the given maps whose missing entries have changed
// since the last call.
func (h *health) reportMissing(maps []*binding) {
	for _, b := range maps {
		if m := h.missing(b); m != b.reported {
			b.reported = m
			h.cluster.SetMissing(b.Name, m)
		}
	}
}
