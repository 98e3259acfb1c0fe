package hostmap

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

const (
	// longestUpgrade is how long programs may use two maps of one name side by side, if one map is
	// to succeed the other. It is also how long a loader may take to restart.
	longestUpgrade = 30 * time.Second
	// loaderTime is how long a successor that no program uses is left to its loader, which may still
	// insert its settings with BPF_NOEXIST.
	loaderTime = 10 * time.Second
)

// ErrLoading means that the kernel map at a name: target has a successor, which is left to its loader for now.
var ErrLoading = errors.New("its loader is still starting")

// Lineage follows the kernel maps of one loader among the maps that have one name. By name alone, an
// upgrade of the loader and a second instance of it cause the same events, and only their duration
// tells them apart.
//
// HAZARD: a second instance starts while the first one is stopped, or less than longestUpgrade
// before it stops. Its map then counts as the successor.
type Lineage struct {
	Own    uint32   `json:"own,omitempty"`    // Own is the ID of the map that was last chosen, or 0.
	Rivals []uint32 `json:"rivals,omitempty"` // Rivals has the IDs of other instances' maps, which never succeed Own.

	// These fields have boot times.
	rivalUsedAt map[uint32]int64 // rivalUsedAt is when a program last used each rival.
	besideSince map[uint32]int64 // besideSince is since when programs have used a map together with a namesake.
	heir        uint32           // heir is the successor that no program uses yet, or 0.
	heirSince   int64
}

// choose returns the ID of the map that the name stands for, given all maps that have the name now.
// The error wraps ErrLoading or mapwatch.ErrNotFound.
func (l *Lineage) choose(name string, all []mapwatch.Namesake, now int64) (uint32, error) {
	l.noteRivals(all, now)
	heir := l.heir
	l.heir = 0
	own := slices.IndexFunc(all, func(m mapwatch.Namesake) bool { return m.ID == l.Own })
	if own >= 0 && all[own].Used {
		return l.Own, nil
	}
	successors, used := l.successors(all, own >= 0)
	switch {
	case len(successors) > 1:
		return 0, mapwatch.Ambiguous(name, successors)
	case len(successors) == 0 && own >= 0:
		return l.Own, nil
	case len(successors) == 0 && len(all) > 1:
		var ids []uint32
		for _, m := range all {
			ids = append(ids, m.ID)
		}
		return 0, mapwatch.Ambiguous(name, ids)
	case len(successors) == 0 && len(all) == 1:
		return 0, fmt.Errorf("%w: map %d has this name, but may belong to another instance of the loader; use dev:INTERFACE/%s or a pin path, "+
			"or stop all instances for %v and start the right one first", mapwatch.ErrAmbiguous, all[0].ID, name, longestUpgrade)
	case len(successors) == 0:
		return 0, fmt.Errorf("%w: the kernel has no map with this name ('mapgossip suggest' lists the maps)", mapwatch.ErrNotFound)
	}
	next := successors[0]
	if next != heir {
		l.heirSince = now
	}
	if l.Own != 0 && !used && now-l.heirSince < int64(loaderTime) {
		l.heir = next
		return 0, fmt.Errorf("%w: map %d is filled once a program uses it, or after %v", ErrLoading, next, loaderTime)
	}
	l.Own = next
	return next, nil
}

// successors returns the maps that could take the place of Own, and whether programs use them.
func (l *Lineage) successors(all []mapwatch.Namesake, ownExists bool) (ids []uint32, used bool) {
	var inUse, unused []uint32
	for _, m := range all {
		switch {
		case m.ID == l.Own || slices.Contains(l.Rivals, m.ID):
		case m.Used:
			inUse = append(inUse, m.ID)
		case m.ID > l.Own || !ownExists: // An older map without a program is left over.
			unused = append(unused, m.ID)
		}
	}
	if l.Own == 0 { // A program does not show which of two loaders is meant.
		return slices.Sorted(slices.Values(append(inUse, unused...))), false
	}
	if len(inUse) > 0 {
		return inUse, true
	}
	return unused, false
}

// noteRivals updates Rivals. A map becomes a rival if programs use it beside a namesake for longer
// than an upgrade takes, or if it may be the successor of a rival that has just lost its program.
func (l *Lineage) noteRivals(all []mapwatch.Namesake, now int64) {
	exists := make(map[uint32]bool)
	used := make(map[uint32]bool)
	for _, m := range all {
		exists[m.ID] = true
		if m.Used {
			used[m.ID] = true
		}
	}
	isRecent := func(at int64) bool { return now-at <= int64(longestUpgrade) }
	maps.DeleteFunc(l.rivalUsedAt, func(_ uint32, at int64) bool { return !isRecent(at) })
	maps.DeleteFunc(l.besideSince, func(id uint32, _ int64) bool { return !used[id] || len(used) < 2 })
	rivalRestarts := false
	for id := range l.rivalUsedAt {
		rivalRestarts = rivalRestarts || !used[id]
	}
	l.Rivals = slices.DeleteFunc(l.Rivals, func(id uint32) bool {
		_, wasUsed := l.rivalUsedAt[id]
		return !exists[id] && !wasUsed
	})
	for _, m := range all {
		if m.ID == l.Own {
			continue
		}
		since, isBeside := l.besideSince[m.ID]
		if !isBeside && m.Used && len(used) > 1 {
			l.besideSince[m.ID] = now
		}
		outlastsUpgrade := isBeside && !isRecent(since)
		if (outlastsUpgrade || rivalRestarts) && !slices.Contains(l.Rivals, m.ID) {
			l.Rivals = append(l.Rivals, m.ID)
		}
		if m.Used && slices.Contains(l.Rivals, m.ID) {
			l.rivalUsedAt[m.ID] = now
		}
	}
}

// setLineage continues a saved lineage, whose rivals may have had a program until now. Hold o.mu.
func (o *Opener) setLineage(name string, saved Lineage) {
	l := &Lineage{Own: saved.Own, Rivals: slices.Clone(saved.Rivals), rivalUsedAt: make(map[uint32]int64), besideSince: make(map[uint32]int64)}
	for _, id := range l.Rivals {
		l.rivalUsedAt[id] = o.Kernel.Now()
	}
	if o.lineages == nil {
		o.lineages = make(map[string]*Lineage)
	}
	o.lineages[name] = l
}

// Lineages returns what the next run in this boot must know of each name: target, by the kernel's name.
func (o *Opener) Lineages() map[string]Lineage {
	o.mu.Lock()
	defer o.mu.Unlock()
	saved := make(map[string]Lineage)
	for name, l := range o.lineages {
		saved[name] = Lineage{Own: l.Own, Rivals: slices.Clone(l.Rivals)}
	}
	return saved
}

// Resume continues the lineages that an earlier run has saved in this boot.
func (o *Opener) Resume(saved map[string]Lineage) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for name, was := range saved {
		o.setLineage(name, was)
	}
}

// KeepLineages forgets the names that none of the targets has.
func (o *Opener) KeepLineages(targets []string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	maps.DeleteFunc(o.lineages, func(name string, _ *Lineage) bool {
		return !slices.ContainsFunc(targets, func(target string) bool { return LineageName(target) == name })
	})
}

// LineageName returns the kernel's name in a target name:NAME or name:NAME/*, and "" for any other target.
func LineageName(target string) string {
	t, _ := mapwatch.ParseTarget(target)
	if t.Device != "" {
		return ""
	}
	return t.Name
}

// resolve returns the ID of the map that name:NAME stands for now. kernelAgrees means that the
// kernel's own lookup of the name has the same result, be it a map or an error.
func (o *Opener) resolve(name string) (id uint32, kernelAgrees bool, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.lineages[name] == nil {
		o.setLineage(name, Lineage{})
	}
	l := o.lineages[name]
	hasNoPast := l.Own == 0 && len(l.Rivals) == 0
	all := []mapwatch.Namesake{{ID: l.Own}}
	// Programs do not matter for a map without a namesake, and listing them is expensive.
	if d, err := o.Kernel.Describe(mapwatch.Target{Name: name}.String()); err != nil || d.ID != l.Own {
		all, err = o.Kernel.Namesakes(name)
		if err != nil {
			return 0, hasNoPast, err
		}
	}
	id, err = l.choose(name, all, o.Kernel.Now())
	isAlone := err == nil && len(all) == 1
	return id, hasNoPast || isAlone, err
}

// locate returns the target under which the kernel finds what a configured target stands for. That
// is the configured target wherever possible, so that errors and reports show it.
func (o *Opener) locate(target string) (string, error) {
	name := LineageName(target)
	if name == "" {
		return target, nil
	}
	id, kernelAgrees, err := o.resolve(name)
	switch {
	case kernelAgrees:
		return target, nil
	case err != nil:
		return "", fmt.Errorf("open map %s: %w", target, err)
	}
	return mapwatch.Target{ID: id, Inner: option.IsInner(target)}.String(), nil
}

// open is Kernel.Open, but follows the lineage of a name: target.
func (o *Opener) open(target string) (mapwatch.Map, error) {
	located, err := o.locate(target)
	if err != nil {
		return nil, err
	}
	return o.Kernel.Open(located)
}

// inner is Kernel.Inner, but follows the lineage of a target name:NAME/*.
func (o *Opener) inner(target string) ([]string, error) {
	located, err := o.locate(target)
	if err != nil {
		return nil, err
	}
	return o.Kernel.Inner(located)
}

// current is m.Current for a kernel map that open has returned for target.
func (o *Opener) current(target string, m mapwatch.Map) error {
	name := LineageName(target)
	if name == "" {
		return m.Current()
	}
	own := m.Shape().ID
	id, _, err := o.resolve(name)
	switch {
	case errors.Is(err, ErrLoading):
		return fmt.Errorf("%w: map %d was opened as %s, and has a successor, but %w", mapwatch.ErrGone, own, target, err)
	case errors.Is(err, mapwatch.ErrNotFound):
		return fmt.Errorf("%w: map %d was opened as %s, which leads to no map now: %v", mapwatch.ErrGone, own, target, err)
	case err != nil:
		return fmt.Errorf("resolve target of map %s: %w", target, err)
	case id != own:
		return fmt.Errorf("%w: map %d was opened as %s, which leads to map %d now", mapwatch.ErrGone, own, target, id)
	}
	return nil
}
