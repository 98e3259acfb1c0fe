package advisor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Programs allocate ports from a free list (a queue or a set), from one counter per host, or from
// one counter per subscriber. Each allocator that is found becomes a line of the option free, in
// the map whose elements hold the ports.

// proposeFree sets the option free from the allocators that were found.
func proposeFree(all []*candidate) {
	for _, c := range all {
		if len(c.allocators) == 0 {
			continue
		}
		c.Free = strings.Join(c.allocators, "\n")
		if err := option.CheckFree(c.MapConfig); err != nil {
			c.Free = ""
			c.allocators = nil
			c.ask("its elements have ports that were free, and the option for that would be wrong: %v", err)
			continue
		}
		c.explain("free", "new connections allocate their ports there, and must not get a port that another host uses")
	}
}

// proposeFreeLists finds, for each free list, the shared map whose new elements take their ports
// from that list.
func proposeFreeLists(all []*candidate) {
	for _, list := range all {
		if list.pool == nil {
			continue
		}
		var user *candidate
		var taken sample.Taken
		for _, c := range all {
			if c == list || !c.Shared || !option.HasPlainKeys(c.shape) {
				continue
			}
			if t, is := c.takesFrom(list.observation); is && (user == nil || t.Compare(taken) < 0) {
				user = c
				taken = t
			}
		}
		if user == nil && list.samples == nil && !list.pool.IsEmpty() {
			user, taken = list.takerByCode(all)
		}
		switch {
		case user == nil && list.samples != nil: // The candidate is an ordinary map, not a free list.
		case user == nil:
			list.askQueue(all)
		case len(taken.Unclear) > 0:
			list.ask("new elements of %s allocate from this map, but too few had %s to tell how. Run this again while more such connections begin", user.Name, strings.Join(taken.Unclear, " or "))
		default:
			list.Shared = false
			list.Unconfirmed = false
			list.Questions = nil
			list.allocates = true
			list.Why = "a free list: new elements of " + user.Name + " allocate from it"
			user.allocators = append(user.allocators, freeListText(list.Target, taken))
			if mark := list.markBeside(taken); mark != "" {
				list.ask("programs write a value other than 0 into %s when they release a port, so the agent does not find that port in the list. Leave the zeros out of free, and say with 'at' where the port is (docs/maps.md)", mark)
			}
		}
	}
}

// takerByCode returns the shared map whose keys hold the ports of the queue c, judging by the
// programs' code alone. It returns nil unless the code is unambiguous: the ports go to one struct
// member, and no other queue fills that member.
func (c *candidate) takerByCode(all []*candidate) (user *candidate, t sample.Taken) {
	for _, o := range all {
		for _, u := range o.uses() {
			if !o.Shared || u.Does != code.TakesPort || u.From.Map != c.ID {
				continue
			}
			rival := func(r code.Use) bool { return r.Does == code.TakesPort && r.Member == u.Member && r != u }
			if user != nil || !option.HasPlainKeys(o.shape) || slices.ContainsFunc(o.samples.Uses, rival) {
				return nil, sample.Taken{}
			}
			user = o
			t.Port = u.Member.String()
			if u.Swapped {
				t.Port = "ntohs(" + t.Port + ")"
			}
		}
	}
	return user, t
}

// freeListText returns the line of the option free for a free list.
func freeListText(target string, t sample.Taken) string {
	text := target + "=" + t.Port
	if t.At != "" {
		text += " at " + t.At
	}
	if len(t.When) > 0 {
		text += " when " + strings.Join(t.When, " and ")
	}
	return text
}

// takesFrom finds the bytes of the map's new elements that programs take from a free list.
func (o *observation) takesFrom(list *observation) (t sample.Taken, is bool) {
	t, is = o.samples.Takes(list.pool)
	if !is || list.markBeside(t) != "" {
		if beside, is := o.samples.TakesBeside(list.pool); is {
			return beside, true
		}
	}
	return t, is
}

// markBeside looks for data that programs store next to the port when they return the port to a
// queue. It returns the byte range of that data within a queue item, if t expects zeros there, and
// otherwise "".
func (o *observation) markBeside(t sample.Taken) string {
	for _, u := range o.queueUses {
		inZeros := slices.ContainsFunc(t.Zeros, func(z code.Member) bool { return schema.Overlap(u.At, u.Bytes, z.At, z.Bytes) })
		if inZeros && showsData(u.Does) {
			return code.Member{At: u.At, Bytes: u.Bytes}.String()
		}
	}
	return ""
}

// showsData reports whether a use of some bytes in a queue's item shows that they need not be zero.
func showsData(does code.Doing) bool {
	switch does {
	case code.StoresNever:
		return false
	case code.Inserts, code.Copies, code.GoesRound, code.GoesBetween,
		code.ComparesClock, code.IsDuration, code.TimesOut, code.DeletesByTimer:
		return true
	}
	return does.Writes()
}

// askQueue asks the user about a queue that could not be matched to a shared map.
func (c *candidate) askQueue(all []*candidate) {
	what := "if it has free ports or the like, new connections get ports in use after a failover"
	for _, o := range all {
		for _, u := range o.uses() {
			if u.Does == code.Copies && u.From.Map == c.ID && o.Shared {
				what = fmt.Sprintf("programs take items from it that %s stores in %s: if the items are free ports, new connections get ports in use after a failover", o.Name, u.Member)
			}
		}
	}
	switch {
	case c.pool.IsEmpty():
		c.ask("%s. It was empty, like a queue for events: run this again while it has items and connections begin", what)
	case !c.pool.Moved():
		c.ask("%s. Nothing was taken from it: run this again while connections begin", what)
	default:
		c.ask("%s: add 'free: %s=PORT' to the map that has an element for each port (docs/maps.md)", what, c.Target)
	}
}

// proposeHostCounters finds arrays and global variables that hold a port counter for the whole
// host. If the code shows the counter's range, or that it never wraps, the counter goes into the
// option free. Otherwise its map is withheld: if the counter were shared, a loader that starts on
// any host would reset it on the active host.
func proposeHostCounters(all []*candidate) {
	for _, c := range all {
		isSharedWithFields := c.Shared && len(c.Advice.Fields) > 0
		if isSharedWithFields || c.samples == nil || !c.shape.IsArray() {
			continue
		}
		var user *candidate
		var counters []sample.Round
		for _, o := range all {
			if o == c || !o.Shared || o.samples == nil {
				continue
			}
			found, rest := c.samples.HandsOut(o.samples)
			isBetter := func(r sample.Round) bool { return user == nil || (r.InKey() && !counters[0].InKey()) }
			if len(found) > 0 && isBetter(found[0]) {
				user = o
				counters = found
				c.Advice = sample.Advice{Fields: rest}
			}
		}
		if user == nil {
			continue
		}
		c.Why = "a port counter: new elements of " + user.Name + " allocate from it"
		c.Questions = nil
		// An array element that changes from 0 looks like an insert, so classify may have marked
		// the map as shared.
		c.Shared = false
		c.allocates = true
		c.Unconfirmed = slices.ContainsFunc(counters, func(r sample.Round) bool { return r.From == "" })
		if !c.Unconfirmed {
			for _, r := range counters {
				user.allocators = append(user.allocators, counterText(c.Target, r))
			}
			continue
		}
		c.takeFields()
		const orShare = ". Or, with one active host, share the map. The risk: loading your program on a standby can reset the counter on all hosts"
		for _, r := range counters {
			if r.Port == "" {
				c.ask("new connections can take the ports of existing connections after a failover. Give each host its own port range" + orShare)
				continue
			}
			c.ask("new connections can get ports in use after a failover: give %s this line, with your program's port range: 'free: %s'"+orShare, user.Name, counterText(c.Target, sample.Round{Port: r.Port, At: r.At}))
		}
	}
}

// SuspectAllocator returns the evidence that a map with these uses may allocate ports or addresses,
// and a remedy with the option free. Both are empty unless programs write bytes of its values that
// go into packets or keys.
func SuspectAllocator(target, mapType string, uses []code.Use) (evidence, remedy string) {
	for _, does := range []code.Doing{code.Adds, code.Subtracts, code.StoresOther} {
		// The outer loop tries additions and subtractions first, because a counter is better
		// evidence than a plain store.
		for _, u := range uses {
			if u.Key || u.Does != does || !slices.ContainsFunc(uses, func(o code.Use) bool {
				reachesPacketsOrKeys := o.Does == code.Sends || o.Does == code.MakesKeys
				return !o.Key && reachesPacketsOrKeys && schema.Overlap(u.At, u.Bytes, o.At, o.Bytes)
			}) {
				continue
			}
			const add = "add 'free: %s' to the map that has an element for each port or address (docs/maps.md)"
			switch {
			case mapType == mapwatch.TypeArray:
				remedy = fmt.Sprintf(add, counterText(target, sample.Round{At: u.Member.String()}))
			case mapwatch.IsFreeList(mapType):
				remedy = fmt.Sprintf(add, target+"=PORT")
			default:
				remedy = "give each host its own range"
			}
			return "programs change bytes of it that go into packets or keys, so new connections may get ports or addresses in use after a failover",
				"if the map allocates ports or addresses, " + remedy
		}
	}
	return "", ""
}

// counterText returns the line of the option free for a port counter, with a placeholder for each
// unknown part.
func counterText(target string, r sample.Round) string {
	if r.From != "" && r.To == "" {
		return fmt.Sprintf("%s=%s from %s at %s", target, r.Port, r.From, r.At)
	}
	return fmt.Sprintf("%s=%s from %s to %s at %s", target, cmp.Or(r.Port, "PORT"), cmp.Or(r.From, "LOWEST"), cmp.Or(r.To, "HIGHEST"), r.At)
}

// proposeSubscriberCounters finds port counters that are stored in an element next to a port range,
// as a NAT does for each subscriber. Each host keeps its own counter, and the agent advances it
// past the ports that other hosts use. A replicated counter would be right only for the host that
// wrote it last, and two hosts that start separately have different counters.
func proposeSubscriberCounters(all []*candidate) {
	for _, c := range all {
		if !c.isTable() {
			continue
		}
		var user *candidate
		var counter sample.Round
		for _, o := range all {
			if o == c || !o.Shared || !o.isTable() {
				continue
			}
			r, is := c.samples.GoesRound(o.samples, c.has, o.has)
			isBetter := user == nil || (r.InKey() && !counter.InKey())
			if is && isBetter {
				user = o
				counter = r
			}
		}
		line := func(r sample.Round) string { return counterText(c.Target, r) + " of " + cmp.Or(r.Of, "KEY") }
		switch {
		case user == nil:
			for _, r := range c.samples.Rounds() {
				c.ask("programs increment %s in each element, like a port counter for each subscriber, and too few connections began to tell more. Run this again while more begin, or new connections can get ports in use: the map needs 'free: %s' (docs/maps.md)", r.At, line(r))
			}
		case counter.From == "":
			c.ask("%s is a port counter, but the first and the last port are not known. Give %s this line, or new connections can get ports in use: 'free: %s' (docs/maps.md)", counter.At, user.Name, line(counter))
		default:
			user.allocators = append(user.allocators, line(counter))
			c.allocates = true
			if c.Shared {
				c.setField(sample.Advised{Field: schema.Field{Name: counter.At, Kind: schema.Local, Initial: true},
					Reason: "a port counter: new elements of " + user.Name + " allocate from it"})
			}
		}
	}
}
