package code

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Member is a number in the elements of a map.
type Member struct {
	Map       uint32 // the kernel's number for the map; the outer one of a map in a map
	Key       bool   // in keys, not in values
	At, Bytes int
}

// within reports whether all of m is in o.
func (m Member) within(o Member) bool {
	isSamePart := m.Map == o.Map && m.Key == o.Key
	return isSamePart && m.At >= o.At && m.At+m.Bytes <= o.At+o.Bytes
}

// first returns the lowest byte of m.
func (m Member) first() place { return place{m.Map, m.Key, m.At} }

// Unit is what a program has made of a clock.
type Unit struct {
	Jiffies bool   // of jiffies, else of nanoseconds
	By      uint64 // divided by this; 0: not known
}

// WrapsSoon reports whether a time of so many bytes overflows within an hour.
func (u Unit) WrapsSoon(bytes int) bool {
	return !u.Jiffies && u.By != 0 && float64(u.By)*weight(bytes) < float64(time.Hour)
}

// Doing is something that programs do with a Member. The order of its values only sorts the uses.
type Doing uint8

const (
	StoresClock       Doing = iota + 1 // the present
	StoresEnd                          // the present and something more
	StoresNever                        // 0, or the greatest number
	StoresInterface                    // the index of the packet's interface
	StoresOther                        // anything else
	Adds                               // counts up
	Subtracts                          // counts down
	ComparesClock                      // with the clock or a stored time, so it is a moment
	IsDuration                         // adds it to a moment, or compares an age with it
	Reads                              // for something else than to add to it
	Inserts                            // elements. The Member is the whole key
	Copies                             // what another map has, see Use.From; also to look for it. Of a queue, also what is made of that
	GoesRound                          // counts up from Use.First to Use.Last, and begins again
	TimesOut                           // a time that counts as too old, or as over, Use.After after it was set. Of the whole key: the bpf_timer fires then; 0: not constant
	GoesBetween                        // as GoesRound, from the port in Use.From to that in Use.To of the same element
	DeletesByTimer                     // elements, in the callback of a bpf_timer in the same map. The Member is the whole key
	Inert                              // nothing in the map can reach a packet or a decision. The Member is the whole key
	InTurn                             // Use.From, which only user space writes, says whether programs use this map or another one. The Member is the whole key
	Sends                              // it goes into packets
	IsInterface                        // it goes to bpf_redirect or the like, or is compared with the index of an interface
	MayBeTime                          // it is made of the clock, or meets the clock, in a way that is not clear
	StoresUnknown                      // what a function of the kernel has made, or what came through a pointer that was lost
	Escapes                            // user space wrote it, and it goes to a function that is not known, or through a pointer that was lost
	TakesPort                          // two bytes of the key are an element of the queue Use.From
	MakesKeys                          // programs write it in an array, and it goes into the keys of a table that they insert into
	MayBeMoment                        // its sum with Use.From is compared with the clock, so one of the two is a moment, and the other one a duration
	StoresScaledClock                  // the clock, in a unit that is not known
	KeepsShift                         // programs compare it with the clock plus a setting that they also add to it, as for a time of day
	InHostOrder                        // the key is 4 bytes of a packet, reversed
	InPacketOrder                      // the key is 4 bytes of a packet, as they are there
)

// Stores reports whether programs replace the member with something that the analysis has traced.
// That excludes StoresUnknown.
func (d Doing) Stores() bool {
	switch d {
	case StoresClock, StoresEnd, StoresNever, StoresInterface, StoresOther, StoresScaledClock:
		return true
	}
	return false
}

// Counts reports whether programs count the member up or down.
func (d Doing) Counts() bool { return d == Adds || d == Subtracts }

// Writes reports whether programs store in the member, or count in it.
func (d Doing) Writes() bool { return d.Stores() || d.Counts() }

// Affects reports whether the content of a map may change what happens to a packet. It is true
// unless uses prove the opposite.
func Affects(uses []Use, id uint32) bool {
	return !slices.ContainsFunc(uses, func(u Use) bool { return u.Map == id && u.Does == Inert })
}

// Writes reports whether programs insert elements into a map, or change them.
func Writes(uses []Use, id uint32) bool {
	return slices.ContainsFunc(uses, func(u Use) bool {
		writesValue := !u.Key && u.Does.Writes()
		return u.Map == id && (u.Does == Inserts || writesValue)
	})
}

// Use is one way in which programs use a Member.
type Use struct {
	Member
	Does     Doing
	Unit     Unit // of the clock
	InPlace  bool // through the pointer that a look-up gave
	Swapped  bool // of TakesPort: the two bytes change places
	Shifted  bool // of a time: a setting is added to the clock, which may make it the time of day
	From, To Member
	FlagBits int // of Adds and Subtracts: so many of the lowest bits are flags, and only the others count
	// Stride is not 0 if programs reach the Member by an index, so that the use is also of the further
	// elements of an array. It estimates their distance, in case no type says that.
	Stride int

	First, Last uint16
	After       time.Duration
}

// link says that programs store one member in another one.
type link struct{ from, to Member }

// Uses returns what the programs that were read do, sorted and each once.
func (r *Reader) Uses() []Use {
	g := r.solve()
	all := r.flowUses(g)
	all = slices.Concat(all, r.rounds(all), r.blocks(all), r.ports(), r.orders(), slices.Collect(maps.Keys(r.uses)))
	for _, l := range joined(r.links) {
		if l.from.Map != l.to.Map {
			all = append(all, Use{Member: l.to, Does: Copies, From: l.from})
		}
	}
	known := slices.DeleteFunc(slices.Clone(all), func(u Use) bool { return u.Does != ComparesClock && u.Does != IsDuration && u.Does != MayBeMoment })
	all = slices.DeleteFunc(all, func(u Use) bool {
		return u.Does == MayBeTime && slices.ContainsFunc(known, func(o Use) bool { return u.within(o.Member) })
	})
	all = append(all, g.comparedCounters(all)...)
	for i, u := range all {
		if u.Does.Counts() {
			all[i].FlagBits = r.flagBits(g.counting, u.Member)
		}
		all[i].Stride = r.stride(u.Member)
	}
	all = withoutShiftedTwins(all)
	slices.SortFunc(all, compareUses)
	return slices.Compact(all)
}

func compareUses(a, b Use) int {
	return cmp.Or(compareMembers(a.Member, b.Member), cmp.Compare(a.Does, b.Does), compareBool(a.Unit.Jiffies, b.Unit.Jiffies),
		cmp.Compare(a.Unit.By, b.Unit.By), compareBool(a.InPlace, b.InPlace), compareMembers(a.From, b.From), cmp.Compare(a.After, b.After), compareBool(a.Swapped, b.Swapped))
}

func compareMembers(a, b Member) int {
	return cmp.Or(cmp.Compare(a.Map, b.Map), compareBool(a.Key, b.Key), cmp.Compare(a.At, b.At), cmp.Compare(a.Bytes, b.Bytes))
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// joined returns links that go on where another one ends as one.
func joined(links map[link]bool) (all []link) {
	for _, l := range slices.SortedFunc(maps.Keys(links), func(a, b link) int {
		return cmp.Or(cmp.Compare(a.from.Map, b.from.Map), compareBool(a.from.Key, b.from.Key), cmp.Compare(a.to.Map, b.to.Map), compareBool(a.to.Key, b.to.Key),
			cmp.Compare(a.to.At-a.from.At, b.to.At-b.from.At), cmp.Compare(a.to.At, b.to.At))
	}) {
		if last := len(all) - 1; last >= 0 {
			before := &all[last]
			end := before.to.At + before.to.Bytes
			beside := before.to
			behind := before.from
			beside.At = l.to.At
			beside.Bytes = l.to.Bytes
			behind.At = l.from.At
			behind.Bytes = l.from.Bytes
			linksSameParts := beside == l.to && behind == l.from
			hasSameDistance := before.to.At-before.from.At == l.to.At-l.from.At
			if linksSameParts && hasSameDistance && l.to.At <= end {
				bytes := max(end, l.to.At+l.to.Bytes) - before.to.At
				before.from.Bytes = bytes
				before.to.Bytes = bytes
				continue
			}
		}
		all = append(all, l)
	}
	return all
}

// String returns a text such as "value[8:16]", without the map.
func (m Member) String() string {
	part := "value"
	if m.Key {
		part = "key"
	}
	return fmt.Sprintf("%s[%d:%d]", part, m.At, m.At+m.Bytes)
}

// String returns a text such as "value[8:16]: stores the clock in place".
func (u Use) String() string {
	text := fmt.Sprintf("%s: %s", u.Member, [...]string{"?", "stores the clock", "stores an end", "stores never", "stores the interface",
		"stores something else", "adds", "subtracts", "compares with the clock", "is a duration", "reads", "inserts", "copies", "goes round", "times out", "goes round", "deletes by a timer",
		"is inert", "is used in turn by", "goes into packets", "is an interface", "may be a time", "stores something unknown", "escapes", "takes the port", "goes into keys",
		"may be a moment, or else", "stores the clock in an unknown unit", "keeps the shift of the clock", "is in host order", "is in the packet's order"}[u.Does])
	switch {
	case u.Does == Copies, u.Does == InTurn, u.Does == TakesPort, u.Does == MayBeMoment:
		text += " " + u.From.String()
	case u.Does == GoesRound:
		text += fmt.Sprintf(" from %d to %d", u.First, u.Last)
	case u.Does == GoesBetween:
		text += fmt.Sprintf(" from %s to %s", u.From, u.To)
	case u.Does == TimesOut:
		text += fmt.Sprint(" after ", u.After)
	case u.FlagBits > 0:
		text += fmt.Sprintf(" from bit %d", u.FlagBits)
	case u.Unit.Jiffies:
		text += fmt.Sprintf(", in jiffies/%d", u.Unit.By)
	case u.Unit.By > 1:
		text += fmt.Sprintf(", in ns/%d", u.Unit.By)
	}
	if u.Swapped {
		text += " (swapped)"
	}
	if u.Stride > 0 {
		text += fmt.Sprintf(" (every %d bytes)", u.Stride)
	}
	if u.InPlace {
		text += " (in place)"
	}
	return text
}
