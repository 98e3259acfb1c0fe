package policy

import "github.com/mapgossip/mapgossip/crdt"

// Presence is what this member knows about whether another member is alive. The zero value means
// that it is alive, or may be.
type Presence struct {
	AbsentSince int64 // Some member last had contact with the absent member at this boot time.
	Gone        bool  // The member is absent, and has left, was removed or is forgotten.
	Unmet       bool  // This agent has just started, and does not know yet whether the member is alive.
}

// Members knows which writers of entries are absent.
type Members struct {
	self  string
	ask   func(member string) Presence // If ask is nil, all members are alive.
	known map[string]Presence
}

// Update sets the function that returns the Presence of a member. Each answer is kept until the next Update.
func (all *Members) Update(ask func(member string) Presence) {
	all.ask = ask
	clear(all.known)
}

// Presence returns whether a member is alive, as of the latest Update.
func (all *Members) Presence(member string) Presence {
	if all.ask == nil || member == all.self || crdt.NamesDrop(member) {
		return Presence{}
	}
	p, known := all.known[member]
	if !known {
		p = all.ask(member)
		if all.known == nil {
			all.known = make(map[string]Presence)
		}
		all.known[member] = p
	}
	return p
}
