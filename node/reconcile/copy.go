package reconcile

import "github.com/mapgossip/mapgossip/crdt"

// Copy is what this member holds of one key. It has its own memory.
type Copy struct {
	crdt.Entry
	Pending bool // the kernel map does not have the entry yet
	Evicted bool // the kernel map had the entry and evicted it
}

// Copy copies the entry in a slot, which must hold one.
func (b *Backlog) Copy(slot crdt.Slot) Copy {
	e, _ := b.store.At(slot)
	return b.AppendCopy(make([]byte, 0, len(e.Key)+len(e.Value)), slot, e)
}

// AppendCopy copies an entry to the end of memory, which must have room for key and value.
func (b *Backlog) AppendCopy(memory []byte, slot crdt.Slot, e crdt.Entry) Copy {
	memory = append(append(memory, e.Key...), e.Value...)
	at := len(memory) - len(e.Value)
	e.Key, e.Value = memory[at-len(e.Key):at:at], memory[at:len(memory):len(memory)]
	c := Copy{Entry: e}
	c.Pending, c.Evicted = b.Lacks(slot)
	return c
}
