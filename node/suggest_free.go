package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/node/schema"
)

// pools are the queues beside the maps that are watched. What is next in a queue can be read without taking it out.
type pools struct{ all []pool }

type pool struct {
	list mapwatch.FreeList
	*schema.Pool
}

// open adds a queue.
func (p *pools) open(kernel mapwatch.Kernel, target string) (*schema.Pool, error) {
	list, err := kernel.FreeList(target)
	if err != nil {
		return nil, err
	}
	of := &schema.Pool{Bytes: list.Shape().ValueBytes}
	p.all = append(p.all, pool{list, of})
	return of, nil
}

// look notes what is next in each queue. It is called before each read of a map, so it is known what was free then.
func (p *pools) look() {
	for _, of := range p.all {
		next, err := of.list.Next()
		if err != nil && !errors.Is(err, mapwatch.ErrNotFound) {
			continue
		}
		if now, clock := readMonotonic(); clock == nil {
			if err != nil {
				next = nil
			}
			of.See(next, now)
		}
	}
}

func (p *pools) close() {
	for _, of := range p.all {
		of.list.Close()
	}
}

// freeText returns the option free for a queue.
func freeText(queue string, t schema.Taken) string {
	text := queue + "=" + t.Port
	if t.At != "" {
		text += " at " + t.At
	}
	if len(t.When) > 0 {
		text += " when " + strings.Join(t.When, " and ")
	}
	return text
}

// proposeFree finds out of which elements of shared maps the ports come from a queue, a map of free ones, or a number that counts
// up. It adds to lines, which has the option free so far, by the map whose elements have the ports.
func proposeFree(all []Proposal, seen []seen, lines map[int][]string) {
	for i := range seen {
		if seen[i].pool == nil {
			continue
		}
		best, taken := -1, schema.Taken{}
		for j := range all {
			if i == j || !all[j].Shared || !hasPlainKeys(seen[j].shape) || seen[j].shape.IsArray() {
				continue
			}
			if t, is := seen[j].takes(&seen[i]); is && (best < 0 || t.Compare(taken) < 0) {
				best, taken = j, t
			}
		}
		p := &all[i]
		switch {
		case best < 0 && seen[i].Watched != nil: // any other map
		case best < 0:
			p.askFree(&seen[i], all, seen)
		case len(taken.Unclear) > 0:
			p.ask("new elements of %s have what was free in it, but those with %s were too few to tell. Run this again while more of them begin", all[best].Name, strings.Join(taken.Unclear, " or "))
		default:
			p.Shared, p.Questions = false, nil
			p.Why = "what is free: new elements of " + all[best].Name + " take it from there"
			lines[best] = append(lines[best], freeText(p.Target, taken))
			if mark := seen[i].marked(taken); mark != "" {
				p.ask("programs put something else than 0 into %s when they give a port back, so the agent does not find that port in it. Leave the zeros out of free, and say with 'at' where the port is (docs/free-ports.md)", mark)
			}
		}
	}
	proposeNumbers(all, seen, lines)
	for j := range all {
		if len(lines[j]) == 0 {
			continue
		}
		p := &all[j]
		p.Free = strings.Join(lines[j], "\n")
		if err := option.CheckFree(p.MapConfig); err != nil {
			p.Free = ""
			p.ask("its elements have ports that were free, and the option for that would be wrong: %v", err)
			continue
		}
		p.set("free", "its new elements have the next port from there, so it must not give out those that elements of other hosts use")
	}
}

// takes finds out what of its elements programs take out of a list of free ports.
func (s *seen) takes(list *seen) (t schema.Taken, is bool) {
	if t, is = s.Takes(list.pool); !is || list.marked(t) != "" {
		if beside, is := s.TakesBeside(list.pool); is {
			return beside, true
		}
	}
	return t, is
}

// marked returns where programs put something beside what they give back to a queue, or "".
func (s *seen) marked(t schema.Taken) string {
	for _, u := range s.put {
		if slices.ContainsFunc(t.Zeros, func(z code.Member) bool { return u.At < z.At+z.Bytes && z.At < u.At+u.Bytes }) && u.Does != code.StoresNever && u.Does != code.Reads {
			return code.Member{At: u.At, Bytes: u.Bytes}.String()
		}
	}
	return ""
}

// askFree asks what a queue is for.
func (p *Proposal) askFree(s *seen, all []Proposal, seen []seen) {
	what := "if it has free ports or the like, new connections get ports in use after a failover"
	for i := range all {
		for _, u := range seen[i].uses() {
			if u.Does == code.Copies && u.From.Map == s.ID && all[i].Shared {
				what = fmt.Sprintf("programs take something from it that %s has in %s: if these are free ports, new connections get ports in use after a failover", all[i].Name, u.Member)
			}
		}
	}
	switch {
	case s.pool.IsEmpty():
		p.ask("%s. It was empty, as a queue for events is: run this again when it has some, and connections begin", what)
	case !s.pool.Moved():
		p.ask("%s. Nothing was taken from it: run this again while connections begin", what)
	default:
		p.ask("%s: add 'free: %s=PORT' to the map that has an element for each port (docs/free-ports.md)", what, s.target)
	}
}

// uses returns what programs do with the map, if that is known.
func (s *seen) uses() []code.Use {
	if s.Watched == nil {
		return nil
	}
	return s.Uses
}
