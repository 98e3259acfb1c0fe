package node

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/counter"
	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// A map is held back while its programs' code proves that bytes without a field have another meaning
// on each host (proofs.go). The hold is the reason why the map is closed, so the agent neither reads nor
// writes the kernel map. A map with a past keeps its entries, and goes on exchanging them.

// holdError says why a map is held back, and how to end that.
type holdError struct {
	finding status.Finding
	id      uint32 // id is the Shape.ID of the kernel map that is held back.
}

// awaited returns the ID of the kernel map that the entries describe if that is the held one, or else 0.
func (e *holdError) awaited(id uint32) uint32 {
	if e.id != id {
		return 0
	}
	return id
}

func (e *holdError) Error() string { return e.finding.String() }

func isHold(err error) bool {
	_, is := errors.AsType[*holdError](err)
	return is
}

// HeldBack returns a finding for each map that New has held back, because the code of its programs
// proves that it needs more fields. Call HeldBack before Run. Afterwards, Status has the findings.
func (n *Node) HeldBack() status.Findings { return n.maps.holds() }

// holdOf returns why a configured map is held back, or nil.
func (tb *table) holdOf(name string) *holdError {
	var why error
	if b := tb.byName[name]; b != nil {
		why = b.gone
	} else if i := slices.IndexFunc(tb.absent, func(a absentMap) bool { return a.Name == name }); i >= 0 {
		why = tb.absent[i].why
	}
	hold, _ := errors.AsType[*holdError](why)
	return hold
}

// holds returns the findings of the maps that are held back.
func (tb *table) holds() (list status.Findings) {
	for _, c := range tb.targets {
		if hold := tb.holdOf(c.Name); hold != nil {
			list = append(list, hold.finding)
		}
	}
	return list
}

// holdAtStart holds back the maps that New has opened, before they begin.
func (bd *binder) holdAtStart(saved verdicts) {
	boot := bd.kernel.Boot()
	bd.maps.verdicts = saved.ofBoot(boot)
	opened := slices.Clone(bd.maps.all)
	for _, b := range opened {
		_ = bd.proofs.admit(b.Parsed, b.Kernel) // This call only makes the analysis due.
	}
	bd.proofs.analyzeNow()
	for _, b := range opened {
		hold := bd.proofs.admit(b.Parsed, b.Kernel)
		if hold == nil {
			continue
		}
		p := bd.pasts.ofKernelMap(boot, b.Shape.ID)
		if p == nil {
			bd.maps.verdicts[b.Name].noteCounts(b.Kernel)
		}
		wasFilled := p != nil && p.Boot != "" && len(p.Unstamped) == 0
		bd.noteHold(b.Name, hold, wasFilled)
		bd.removeBinding(b)
		bd.maps.absent = append(bd.maps.absent, absentMap{b.Parsed, hold})
	}
}

// noteCounts notes whether a kernel map without a past has counts when its hold begins. An agent
// without state may have copied those from other hosts.
func (v *verdict) noteCounts(m hostmap.Map) {
	if v.Held {
		return
	}
	counters := slices.DeleteFunc(slices.Clone(v.Proofs), func(p advisor.Proof) bool { return p.Nature != sample.IsCounter })
	if len(counters) == 0 {
		return
	}
	errCounted := errors.New("a counter is not zero")
	err := m.Scan(context.Background(), func(_, values []byte, n int) error {
		for value := range slices.Chunk(values, m.Shape().ValueBytes) {
			isCounted := func(p advisor.Proof) bool { return bytes.Count(value[p.At:][:p.Bytes], []byte{0}) < p.Bytes }
			if slices.ContainsFunc(counters, isCounted) {
				return errCounted
			}
		}
		return nil
	})
	v.HadCounts = err != nil // A map that cannot be read may have counts, too.
}

// mayHaveCopies reports whether the counters of b may have numbers of other hosts from before its hold.
func (bd *binder) mayHaveCopies(b *binding) bool {
	v := bd.maps.verdicts[b.Name]
	return v != nil && v.HadCounts && v.ID == b.Shape.ID && counter.Loader(b.Loader) != counter.LoaderFresh
}

// holdBack closes a map for a hold, or changes the hold of a closed map. It reads the kernel map no
// more, because that may have bytes which must not travel.
func (bd *binder) holdBack(b *binding, why error) {
	hold, _ := errors.AsType[*holdError](why)
	filled, _ := bd.cluster.Filled(b.Name)
	awaited := hold.awaited(b.Shape.ID)
	bd.noteHold(b.Name, hold, filled && awaited != 0 && b.Stage == feature.Live)
	if b.Kernel == nil && awaited == b.Shape.ID {
		b.gone = hold
		return
	}
	p := bd.end(b)
	b.Shape.ID = awaited
	bd.close(b, p, hold)
	b.capture.validFrom = ignoreAll
	bd.capture.outdate()
	bd.reportLacking()
	bd.disk.writeMeta()
}

// staysHeld reports whether a closed map has a hold that nothing has changed.
func (bd *binder) staysHeld(b *binding) bool {
	hold := bd.proofs.standingHold(b.Parsed)
	return hold != nil && errors.Is(b.gone, hold)
}

// noteHold logs a hold that begins or changes. wasFilled says whether the kernel map has got the
// cluster's entries.
func (bd *binder) noteHold(name string, hold error, wasFilled bool) {
	v := bd.maps.verdicts[name]
	v.Held = true
	v.Filled = v.Filled || wasFilled
	if logged := bd.maps.holdOf(name); logged == nil || logged.Error() != hold.Error() {
		bd.log.Error(hold.Error(), "map", name, "code", string(status.CodeHeldBack))
	}
}

// markHeld shows in the status of a map whether the map is held back.
func (tb *table) markHeld(s *MapStatus) {
	if hold := tb.holdOf(s.Name); hold != nil {
		s.Error = hold.Error()
		s.Hold = &status.Hold{Filled: tb.verdicts[s.Name].Filled}
	}
}
