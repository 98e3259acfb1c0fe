package node

import (
	"context"
	"errors"
	"slices"

	"github.com/mapgossip/mapgossip/node/internal/feature"
	"github.com/mapgossip/mapgossip/node/status"
)

// A map is held back while its programs' code proves that bytes without a field have another meaning
// on each host (proofs.go). A held map is an absentMap, so the agent neither sends nor writes it, and
// the cluster does not count this member for it. Its last entries stay among the former maps, so the
// end of the hold is like a restart (converter.beginInPlace), or else like the return of a map that
// was taken out of the configuration.

// holdError says why a map is held back, and how to end that.
type holdError struct{ finding status.Finding }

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

// holdAtStart holds back the maps that New has opened, before they get their saved entries.
func (bd *binder) holdAtStart(kept stateMeta) {
	boot := bd.kernel.Boot()
	bd.maps.verdicts = kept.Verdicts.ofBoot(boot)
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
		was := kept.Maps[b.Name]
		wasFilled := b.hasKernelMap(was.kernelMap(), boot) && len(was.Unstamped) == 0
		bd.noteHold(b.Name, hold, wasFilled)
		bd.removeBinding(b)
		bd.maps.absent = append(bd.maps.absent, absentMap{b.Parsed, hold})
	}
}

// holdBack ends the replication of a bound map. It reads the kernel map no more, because that may
// have bytes which must not travel.
func (bd *binder) holdBack(ctx context.Context, b *binding, hold error) {
	filled, _ := bd.cluster.Filled(b.Name)
	isSameMap := b.Kernel != nil && slices.Contains(bd.maps.verdicts[b.Name].subject.IDs, writtenID(b))
	bd.noteHold(b.Name, hold, filled && isSameMap && b.Stage == feature.Live)
	if b.Kernel != nil {
		b.scan.EndScans()
		b.release(hold, 0)
	}
	b.capture.validFrom = ignoreAll
	bd.drop(ctx, b, hold)
	bd.disk.writeMeta()
}

// noteHold logs a hold that begins or changes. wasFilled says whether the kernel map has got the
// cluster's entries.
func (bd *binder) noteHold(name string, hold error, wasFilled bool) {
	v := bd.maps.verdicts[name]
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
