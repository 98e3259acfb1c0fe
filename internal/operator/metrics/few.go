package metrics

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/node/status"
)

const (
	// maxTroubled is how many members have series besides the neighbours.
	maxTroubled = 8
	// maxDead is how many members the metric member_dead names.
	maxDead = 64
	// troubleKept is how long a member keeps its place among these after its trouble has ended.
	// Prometheus holds a series in memory for hours after its last sample. If a place were free at
	// once, a roll-out would give every host series about every member, one after the other.
	troubleKept = 10 * time.Minute
)

// few chooses the members that have series when their number is bounded.
type few struct {
	mu sync.Mutex
	// troubled has, by node ID, when a scrape last found the member in trouble.
	troubled map[string]time.Time
}

// limit removes the members that have no series. A dead member needs no place among the troubled
// ones to be named, because its alert must not wait. All hosts name the same dead members.
func (f *few) limit(o *observed) {
	o.others = f.choose(o)
	o.dead = o.dead[:min(len(o.dead), maxDead)]
}

// choose returns the neighbours among o.others, and up to maxTroubled members that are not in sync
// or recently were not. A free place goes to a dead member first. No member displaces another one.
func (f *few) choose(o *observed) []status.Member {
	f.mu.Lock()
	defer f.mu.Unlock()
	var dead, living []string
	for _, m := range o.others {
		switch _, placed := f.troubled[m.Node]; {
		case m.InSync || slices.Contains(o.Neighbours, m.Node):
		case placed:
			f.troubled[m.Node] = o.Now
		case m.State == "dead":
			dead = append(dead, m.Node)
		default:
			living = append(living, m.Node)
		}
	}
	maps.DeleteFunc(f.troubled, func(_ string, at time.Time) bool { return o.Now.Sub(at).Abs() > troubleKept })
	waiting := append(dead, living...)
	for _, node := range waiting[:min(len(waiting), maxTroubled-len(f.troubled))] {
		f.troubled[node] = o.Now
	}
	return slices.DeleteFunc(o.others, func(m status.Member) bool {
		_, placed := f.troubled[m.Node]
		return !placed && !slices.Contains(o.Neighbours, m.Node)
	})
}
