package node

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/node/schema"
)

// refer finds out whether the elements of p refer to those of another map, which then live as long.
func (p *Proposal) refer(to *Proposal, s, other *seen) {
	if !p.Shared || s.err != nil || other.Watched == nil || other.has == nil || !hasPlainKeys(other.shape) || !hasPlainKeys(s.shape) {
		return
	}
	if p.Deletes != DeletesNewest { // nothing shows that its elements are in use
		return
	}
	keys := s.RefersTo(other.Watched, s.has, other.has)
	if len(keys) == 0 {
		return
	}
	if s.isFilled() && len(other.Uses) > 0 && !other.isFilled() { // such as subscribers or servers
		if other.Life(to.Advice).Born == 0 {
			return // what is kept expires without connections
		}
		p.ask("a daemon adds the elements of %s. If they must stay without connections, as subscribers do, leave that line of keeps out: else they expire", to.Name)
	}
	if !to.Shared {
		to.Shared, to.Why, to.Questions = true, "state: elements of "+p.Name+" refer to it", nil
		to.takeFields()
	}
	for _, key := range keys {
		p.Keeps = strings.TrimPrefix(p.Keeps+"\n"+to.Name+"="+key, "\n")
	}
	p.set("keeps", "while an element is in use, so is the one that it leads to")
	for part := range strings.SplitSeq(strings.Join(keys, "+"), "+") {
		if digits, fixed := strings.CutPrefix(part, "0x"); !fixed || strings.Trim(digits, "0") == "" || len(digits) == 2 { // one byte is the version or the like
			continue
		}
		p.ask("%s in keeps was the same in all elements, such as the prefix of addresses. If your program has others, too, those lose a part when they are idle: leave keeps and expire out", part)
	}
}

// countReferences finds out whether programs count in the elements of p how many others keep them.
func (p *Proposal) countReferences(s *seen, all []Proposal, seen []seen) {
	var keepers []schema.Keeper
	for i := range all {
		for line := range strings.SplitSeq(all[i].Keeps, "\n") {
			if key, is := strings.CutPrefix(line, p.Name+"="); is {
				keepers = append(keepers, schema.Keeper{Watched: seen[i].Watched, Key: key})
			}
		}
	}
	if len(keepers) == 0 || s.Watched == nil || option.HasInner(p.MapConfig) {
		return
	}
	if f, is := s.CountsReferences(keepers); is {
		p.setField(s, f)
	}
}

// askUnkept warns of maps whose elements come as connections do, show no use, and are kept by none.
func askUnkept(all []Proposal, seen []seen) {
	used := slices.IndexFunc(all, func(p Proposal) bool { return p.Shared && p.Deletes == DeletesNewest })
	for i := range all {
		p := &all[i]
		if used < 0 || !p.Shared || p.Deletes != "" || !hasPlainKeys(seen[i].shape) || seen[i].shape.IsArray() ||
			slices.ContainsFunc(all, func(o Proposal) bool { return option.KeepsMap(o.MapConfig, p.Name) }) {
			continue
		}
		if seen[i].Life(p.Advice).Born >= schema.FewElements {
			p.ask("no element that packets use was seen to lead to its elements. If they are parts of connections, another host can delete them as idle: add a line of keeps to the map of the connections (docs/connections.md)")
		}
	}
}
