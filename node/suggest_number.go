package node

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mapgossip/mapgossip/node/schema"
)

// proposeNext finds arrays and global variables that say which port is next for the whole host. If programs tell the first and
// the last port, it returns lines for the option free, by the map whose elements have the ports. Else it shares the number.
func proposeNext(all []Proposal, seen []seen) (lines map[int][]string) {
	lines = make(map[int][]string)
	for i := range all {
		p := &all[i]
		if p.Shared && len(p.Advice.Fields) > 0 || seen[i].Watched == nil || !seen[i].shape.IsArray() {
			continue
		}
		var given []schema.Round
		var to int // whose new elements have the number
		for j := range all {
			if !all[j].Shared || seen[j].Watched == nil || i == j {
				continue
			}
			more, rest := seen[i].HandsOut(seen[j].Watched)
			if len(more) > 0 && (len(given) == 0 || more[0].InKey() && !given[0].InKey()) {
				given, to, p.Advice = more, j, schema.Advice{Fields: rest}
			}
		}
		if len(given) == 0 {
			continue
		}
		p.Why, p.Questions = "it says what is free next: new elements of "+all[to].Name+" have its number", nil
		if !slices.ContainsFunc(given, func(n schema.Round) bool { return n.From == "" }) {
			p.Shared = false // it may have been 0 at first, as an element that is not there
			for _, n := range given {
				lines[to] = append(lines[to], fmt.Sprintf("%s=%s from %s to %s at %s", p.Target, n.Port, n.From, n.To, n.At))
			}
			continue
		}
		p.Shared = true
		p.takeFields()
		for _, n := range given {
			if n.Port == "" {
				p.ask("share it only if one host at a time carries the traffic, and start the agent there first. Else leave it out, and give each host ports of its own")
				continue
			}
			p.ask("share it only if one host at a time carries the traffic, and start the agent there first. Else leave it out, and give %s this line, with the ports that your program goes round: 'free: %s=%s from LOWEST to HIGHEST at %s'", all[to].Name, p.Target, n.Port, n.At)
		}
	}
	return lines
}

// proposeNumbers finds out of which elements of shared maps the ports come from a number beside the first and the last
// port, as in the elements of a NAT's subscribers. Each host then has its own number, which the agent moves past the ports
// of others. A replicated number would do so only for the host that wrote it last, and two hosts that start have two.
func proposeNumbers(all []Proposal, seen []seen, lines map[int][]string) {
	for i := range all {
		if seen[i].Watched == nil || seen[i].has == nil || !hasPlainKeys(seen[i].shape) || seen[i].shape.IsArray() {
			continue
		}
		best, round := -1, schema.Round{}
		for j := range all {
			if i == j || !all[j].Shared || seen[j].has == nil || !hasPlainKeys(seen[j].shape) || seen[j].shape.IsArray() {
				continue
			}
			if r, is := seen[i].GoesRound(seen[j].Watched, seen[i].has, seen[j].has); is && (best < 0 || r.InKey() && !round.InKey()) {
				best, round = j, r
			}
		}
		line := func(r schema.Round) string {
			return fmt.Sprintf("%s=%s from %s to %s at %s of %s", all[i].Target, cmp.Or(r.Port, "PORT"), cmp.Or(r.From, "LOWEST"), cmp.Or(r.To, "HIGHEST"), r.At, cmp.Or(r.Of, "KEY"))
		}
		if best < 0 {
			for _, r := range seen[i].Rounds() {
				all[i].ask("programs count %s up in each element, as for the ports of a subscriber, and too few connections began to tell more. Run this again while more begin, or new ones can get ports in use: it takes 'free: %s' (docs/free-ports.md)", r.At, line(r))
			}
			continue
		}
		if round.From == "" {
			all[i].ask("%s says which port is next, but the first and the last port are not known. Give %s this line, or new connections can get ports in use: 'free: %s' (docs/free-ports.md)", round.At, all[best].Name, line(round))
			continue
		}
		lines[best] = append(lines[best], line(round))
		if p := &all[i]; p.Shared {
			p.setField(&seen[i], schema.Advised{Field: schema.Field{Name: round.At, Kind: schema.Local, Initial: true},
				Reason: "it says which port is next: new elements of " + all[best].Name + " have it"})
		}
	}
}
