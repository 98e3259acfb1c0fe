package node

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mapgossip/mapgossip/internal/hostmap"
	"github.com/mapgossip/mapgossip/internal/option"
)

// lineages has, by the kernel's name, which maps of a name: target belong to which instance of the
// loader (hostmap.Lineage). It is part of the state.
type lineages struct {
	Boot   string                     `json:"boot"` // After a reboot, other maps have the same IDs.
	ByName map[string]hostmap.Lineage `json:"by_name"`
}

// resumeLineages continues the lineages of the earlier run. The maps were opened before the state
// was read, so it opens those of name: targets again.
func (bd *binder) resumeLineages(kept *lineages) {
	if kept == nil || kept.Boot == "" || kept.Boot != bd.kernel.Boot() {
		return
	}
	bd.opener.Resume(kept.ByName)
	bd.maps.lineages = kept
	for _, c := range bd.maps.targets {
		_, hasTarget := kept.ByName[hostmap.LineageName(c.Target)]
		_, hasInto := kept.ByName[hostmap.LineageName(c.Into)]
		if hasTarget || hasInto {
			bd.openAgain(c)
		}
	}
}

// openAgain replaces the result of openTargets for one map, if its target has another result now.
func (bd *binder) openAgain(c option.Parsed) {
	m, err := bd.opener.Open(c)
	b := bd.maps.byName[c.Name]
	if err == nil && b != nil && slices.Equal(m.IDs(), b.Kernel.IDs()) {
		m.Close()
		return
	}
	if b != nil {
		bd.removeBinding(b)
	}
	bd.maps.absent = slices.DeleteFunc(bd.maps.absent, func(a absentMap) bool { return a.Name == c.Name })
	if err == nil {
		if err = bd.checkTarget(c, m); err != nil {
			m.Close()
		}
	}
	if err != nil {
		bd.maps.absent = append(bd.maps.absent, absentMap{c, fmt.Errorf("%w; %w", err, errWaiting)})
		return
	}
	bd.addMap(c, m)
}

// saveLineages writes a change of the lineages at once, because the agent may be killed together
// with a loader.
func (bd *binder) saveLineages() {
	var targets []string
	for _, c := range bd.maps.targets {
		targets = append(targets, c.Target, c.Into)
	}
	bd.opener.KeepLineages(targets)
	present := bd.opener.Lineages()
	var saved map[string]hostmap.Lineage
	if bd.maps.lineages != nil {
		saved = bd.maps.lineages.ByName
	}
	isSame := func(a, b hostmap.Lineage) bool { return a.Own == b.Own && slices.Equal(a.Rivals, b.Rivals) }
	if !maps.EqualFunc(present, saved, isSame) {
		bd.maps.lineages = &lineages{Boot: bd.kernel.Boot(), ByName: present}
		bd.disk.writeMeta()
	}
}
