package policy

import "github.com/mapgossip/mapgossip/crdt"

// Out is what policies ask of the caller, besides the engine's Ready.
type Out struct {
	Unrecorded []crdt.Slot  // No record names the writer of these local changes.
	Dropped    []crdt.Entry // The store has dropped these entries, but the fallback map of Options.Apart may have them.
	TimedOut   []crdt.Entry // The agent or its timer may have deleted these entries, and not their dependents.
	Used       []crdt.Slot  // Programs of this host change these elements in place.
	Adopted    []crdt.Slot  // As Used, but the elements were another host's, so their timers may be stopped.
}

// Announce adds an entry to Unrecorded.
func (o *Out) Announce(slot crdt.Slot) { o.Unrecorded = append(o.Unrecorded, slot) }

// Use adds an element to Used or to Adopted.
func (o *Out) Use(slot crdt.Slot, adopted bool) {
	if adopted {
		o.Adopted = append(o.Adopted, slot)
	} else {
		o.Used = append(o.Used, slot)
	}
}

// Counters count the events of a Map, and never decrease. The JSON names are a contract.
type Counters struct {
	Local        uint64 `json:"local"`         // local changes that became versions
	Remote       uint64 `json:"remote"`        // entries of other members that won the merge
	Applied      uint64 `json:"applied"`       // writes that the kernel took
	ApplyErrors  uint64 `json:"apply_errors"`  // writes that the kernel refused
	Echoes       uint64 `json:"echoes"`        // records of this member's own writes, recognised by their content
	Settled      uint64 `json:"settled"`       // unsettled keys that were looked up and settled
	SettleWrites uint64 `json:"settle_writes"` // settled keys whose entry was written over an older element
	SettleStamps uint64 `json:"settle_stamps"` // local changes that a lookup found and no record had reported
	Undeleted    uint64 `json:"undeleted"`     // local deletes that the agent undid by writing the entry again
	Refreshed    uint64 `json:"refreshed"`     // new versions that were made only because a program uses the element
	Expired      uint64 `json:"expired"`       // entries deleted because no member had written or refreshed them
	Scans        uint64 `json:"scans"`         // scans of the whole map
	ScanFound    uint64 `json:"scan_found"`    // keys that differed in a scan and in the lookup that followed
	Evicted      uint64 `json:"evictions"`     // keys that the kernel evicted
	FutureTimes  uint64 `json:"future_times"`  // entries of other members refused because their time is too far ahead
}
