package node

import (
	"encoding/binary"
	"errors"
	"maps"

	"github.com/mapgossip/mapgossip/crdt"
)

// maxPlainMarks is the highest number of watermarks (crdt.Mark, one for each member and map) that
// are saved as JSON. The marks of 5,000 members in 50 maps would take 40 MB, which is more than may
// wait for the disk. So above this limit, all marks are packed: for each mark, the index of its
// member in stateMeta.Members, and the differences of its six times from those of the previous
// mark, all as varints.
const maxPlainMarks = 64 << 10

var errPackedMarks = errors.New("the packed progress of a map is damaged")

func timesOf(m *crdt.Mark) [6]*int64 {
	return [...]*int64{&m.Has, &m.Stable, &m.Told, &m.Seen, &m.Out, &m.Fence}
}

// editMarks calls edit with the plain and the packed marks of each store. It edits copies, because
// kept shares its maps with the running agent.
func (kept *stateMeta) editMarks(edit func(plain *[]crdt.Mark, packed *[]byte)) {
	kept.Maps = maps.Clone(kept.Maps)
	kept.Dropped = maps.Clone(kept.Dropped)
	for name, m := range kept.Maps {
		edit(&m.Progress.Marks, &m.Marks)
		kept.Maps[name] = m
	}
	for name, shared := range kept.Dropped {
		if shared == nil {
			continue
		}
		f := *shared
		edit(&f.Progress.Marks, &f.Marks)
		if f.Counts != nil {
			f.Counts = new(*f.Counts)
			edit(&f.Counts.Progress.Marks, &f.Counts.Marks)
		}
		kept.Dropped[name] = &f
	}
}

// packMarks packs the marks of all maps if there are too many, and reports whether it did.
func (kept *stateMeta) packMarks() bool {
	total := 0
	kept.editMarks(func(plain *[]crdt.Mark, _ *[]byte) { total += len(*plain) })
	if total <= maxPlainMarks {
		return false
	}
	index := make(map[string]int64)
	kept.editMarks(func(plain *[]crdt.Mark, packed *[]byte) {
		var previous crdt.Mark
		for _, mark := range *plain {
			member, known := index[mark.Member]
			if !known {
				member = int64(len(kept.Members))
				kept.Members = append(kept.Members, mark.Member)
				index[mark.Member] = member
			}
			*packed = binary.AppendVarint(*packed, member)
			before := timesOf(&previous)
			for i, t := range timesOf(&mark) {
				*packed = binary.AppendVarint(*packed, *t-*before[i])
			}
			previous = mark
		}
		*plain = nil
	})
	return true
}

// unpackMarks is the reverse of packMarks.
func (kept *stateMeta) unpackMarks() (err error) {
	kept.editMarks(func(plain *[]crdt.Mark, packed *[]byte) {
		valid := true
		next := func() int64 {
			value, n := binary.Varint(*packed)
			valid = valid && n > 0
			*packed = (*packed)[max(n, 0):]
			return value
		}
		for mark := (crdt.Mark{}); len(*packed) > 0; {
			member := next()
			for _, t := range timesOf(&mark) {
				*t += next()
			}
			if !valid || member < 0 || member >= int64(len(kept.Members)) {
				err = errPackedMarks
				return
			}
			mark.Member = kept.Members[member]
			*plain = append(*plain, mark)
		}
		*packed = nil
	})
	kept.Members = nil
	return err
}
