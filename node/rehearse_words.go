package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/gossip"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// judge finishes a Rehearsal: it adds what is known of maps as a whole, and puts the causes into words.
func (r *rehearsal) judge(t *tally) {
	t.Counted = r.countedWord()
	for name, entries := range t.unknown {
		if target, _ := r.n.target(name); !r.stoodFor(target.MapConfig) {
			t.add(cause{name, ObstacleMap, ""}, entries)
		}
	}
	for _, c := range r.order {
		if b := r.n.byName[c.Name]; b != nil && b.kernel != nil {
			r.judgeMap(t, b)
		}
	}
	for _, a := range r.unnamed {
		t.ends[cause{"", ObstacleFree, a.obstacle()}] += 0
	}
	t.Obstacles = make([]Obstacle, 0, len(t.ends))
	for why, ends := range t.ends {
		t.Obstacles = append(t.Obstacles, Obstacle{Map: why.name, Kind: why.kind, Ends: ends, Text: r.text(t, why)})
	}
	slices.SortFunc(t.Obstacles, func(a, b Obstacle) int {
		return cmp.Or(cmp.Compare(b.Ends, a.Ends), strings.Compare(a.Map, b.Map), strings.Compare(a.Text, b.Text))
	})
	t.OK = len(t.Obstacles) == 0
}

// countedWord says what the numbers count. Elements of several maps are one connection only if Keeps says so.
func (r *rehearsal) countedWord() string {
	related, alone := 0, 0
	for _, c := range r.order {
		if c.Keeps != "" || slices.ContainsFunc(r.order, func(o MapConfig) bool { return option.KeepsMap(o, c.Name) }) {
			related++
		} else {
			alone++
		}
	}
	switch {
	case related == 0:
		return "entries"
	case alone == 0:
		return "connections"
	}
	return "connections and other entries"
}

// judgeMap adds what harms connections, and ends none of them at once.
func (r *rehearsal) judgeMap(t *tally, b *binding) {
	harms := func(kind, detail string) { t.ends[cause{b.Name, kind, detail}] += 0 }
	if why := portsProblem(b); why != nil {
		harms(ObstacleFree, why.Error())
	}
	if needs := cmp.Or(r.n.sampling.missing(b), r.unsaid[b.Name]); needs != "" {
		harms(ObstacleFields, needs)
	}
	for i, vain := range r.links[b.Name] {
		if links := r.n.keeps.linksOf(b); vain >= sample.FewElements && i < len(links) && links[i].vain >= 0 {
			harms(ObstacleKeeps, links[i].text)
		}
	}
	if late := t.late[b.Name]; late != nil && len(late.older) > 0 {
		harms(ObstacleLate, fmt.Sprint(len(late.older)))
	}
	if t.State == gossip.StateAlive {
		// Entries that have no room there are not the ones that it uses.
		if doubt := t.member.Missing[b.Name].Waiting - t.member.Room[b.Name].Waiting; doubt > 0 {
			harms(ObstacleBehind, fmt.Sprintf("%d keys are in doubt there", doubt))
		}
		if b.Direction != DirectionSend && t.member.Unbacked[b.Name] == gossip.UnbackedDeaf {
			harms(ObstacleDirection, t.Host)
		}
	}
}

// text says what the cause is, and how to get rid of it.
func (r *rehearsal) text(t *tally, why cause) string {
	here := r.n.config.Node
	target, _ := r.n.target(why.name)
	switch why.kind {
	case ObstacleMap:
		if target.Target == "" {
			return fmt.Sprintf("%s has no map %s: load your program, and add the map to the configuration", here, why.name)
		}
		if _, err := r.n.kernel.Describe(target.Target); errors.Is(err, mapwatch.ErrNotFound) {
			return fmt.Sprintf("%s has no map at %s: load your program", here, target.Target)
		}
		return fmt.Sprintf("map %s cannot be used here: %v", why.name, r.n.whyMissing(why.name))
	case ObstacleProgram:
		return fmt.Sprintf("no program on %s uses map %s: load yours", here, why.name)
	case ObstacleDirection:
		if why.detail != "" {
			return fmt.Sprintf("no other host keeps what %s writes to map %s: use direction=both", t.Host, why.name)
		}
		return fmt.Sprintf("map %s gets no entries of other hosts here: use direction=both", why.name)
	case ObstacleFrozen:
		return fmt.Sprintf("map %s takes no entries here, because its loader has frozen it: leave that out of the loader, or the map out of the configuration", why.name)
	case ObstacleStandby:
		return fmt.Sprintf("map %s is on standby, and nothing has given %s a role since it booted: let keepalived run 'mapgossip takeover' when the address moves", why.name, here)
	case ObstacleInterface:
		way := "" // the detail has it
		if missing, is := strings.CutPrefix(why.detail, "this host has no interface "); is && !strings.Contains(missing, "; ") {
			name, inKeys := strings.CutSuffix(missing, inKeys)
			if way = ": create it, or give the one in its place this second name: ip link property add dev NAME altname " + name; inKeys {
				way = ": create it, or rename the one in its place: ip link set dev NAME name " + name
			}
		}
		return fmt.Sprintf("map %s: %s%s", why.name, why.detail, way)
	case ObstacleRoom:
		b := r.n.byName[why.name]
		return fmt.Sprintf("map %s has no room for them: it holds %d elements here and %d on %s: make it larger", why.name, b.shape.MaxEntries, t.member.Room[why.name].MaxEntries, t.Host)
	case ObstacleRefused:
		return fmt.Sprintf("map %s does not take them: %s", why.name, why.detail)
	case ObstacleRemoved:
		if target.Deletes == DeletesNewest || target.Deletes == DeletesNone {
			return fmt.Sprintf("map %s lacks them for a moment: a program on %s deleted them, probably as idle, and the agent writes them again; if only one host carries traffic, apply=takeover keeps them from that program", why.name, here)
		}
		return fmt.Sprintf("map %s has lost them: something on %s removed them; 'mapgossip scan %s' writes them again", why.name, here, why.name)
	case ObstacleLate:
		since := ""
		if late := t.late[why.name]; late != nil && late.oldest > 0 {
			since = " since " + time.Unix(0, late.oldest).UTC().Format(time.RFC3339)
		}
		if why.detail != "" {
			return fmt.Sprintf("%s entries of map %s are older here than on %s%s: 'mapgossip status' says why", why.detail, why.name, t.Host, since)
		}
		return fmt.Sprintf("they are not in map %s here yet%s: 'mapgossip status' says why", why.name, since)
	case ObstacleTime:
		return fmt.Sprintf("times in map %s are over here: the clock of %s is %v ahead of that of %s: set both (NTP)", why.name, here, -t.member.ClockOffset.Round(time.Second), t.Host)
	case ObstacleFields:
		return fmt.Sprintf("map %s seems to have bytes that mean something else here: %s: add the option fields ('mapgossip suggest %s')", why.name, why.detail, target.Target)
	case ObstacleFree:
		if why.name == "" {
			return why.detail
		}
		return fmt.Sprintf("new connections may get what those in map %s use: %s", why.name, why.detail)
	case ObstacleBehind:
		return fmt.Sprintf("the latest changes of %s to map %s may be missing here: %s", t.Host, why.name, why.detail)
	case ObstacleKeeps:
		return fmt.Sprintf("no element of map %s leads to another one by keeps=%s, so connections in use can lose a part: correct it", why.name, why.detail)
	}
	return why.detail
}

// whyMissing returns why a map of the configuration cannot be used.
func (n *inventory) whyMissing(name string) error {
	if b := n.byName[name]; b != nil {
		return cmp.Or(b.gone, errWaiting)
	}
	for _, a := range n.absent {
		if a.Name == name {
			return a.why
		}
	}
	return errWaiting
}
