package node

import (
	"encoding/binary"
	"errors"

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

// packMarks packs the marks of all maps if there are too many, and reports whether it did. It
// replaces kept.Maps.
func (kept *stateMeta) packMarks() bool {
	total := 0
	for _, m := range kept.Maps {
		total += len(m.Progress.Marks)
	}
	if total <= maxPlainMarks {
		return false
	}
	index, packed := make(map[string]int64), make(map[string]mapMeta, len(kept.Maps))
	for name, m := range kept.Maps {
		var previous crdt.Mark
		for _, mark := range m.Progress.Marks {
			member, known := index[mark.Member]
			if !known {
				member, kept.Members = int64(len(kept.Members)), append(kept.Members, mark.Member)
				index[mark.Member] = member
			}
			m.Marks = binary.AppendVarint(m.Marks, member)
			before := timesOf(&previous)
			for i, t := range timesOf(&mark) {
				m.Marks = binary.AppendVarint(m.Marks, *t-*before[i])
			}
			previous = mark
		}
		m.Progress.Marks = nil
		packed[name] = m
	}
	kept.Maps = packed
	return true
}

// unpackMarks is the reverse of packMarks.
func (kept *stateMeta) unpackMarks() error {
	for name, m := range kept.Maps {
		valid := true
		next := func() int64 {
			value, n := binary.Varint(m.Marks)
			valid, m.Marks = valid && n > 0, m.Marks[max(n, 0):]
			return value
		}
		for mark := (crdt.Mark{}); len(m.Marks) > 0; {
			member := next()
			for _, t := range timesOf(&mark) {
				*t += next()
			}
			if !valid || member < 0 || member >= int64(len(kept.Members)) {
				return errPackedMarks
			}
			mark.Member = kept.Members[member]
			m.Progress.Marks = append(m.Progress.Marks, mark)
		}
		m.Marks = nil
		kept.Maps[name] = m
	}
	kept.Members = nil
	return nil
}
