package wire

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/crdt"
)

const (
	// MaxEntryBytes bounds key plus value of one map, because an entry travels in one
	// frame.
	MaxEntryBytes = 16 << 20
	// MaxRoom bounds the numbers of a Room.
	MaxRoom = math.MaxInt32

	MaxNodeBytes    = 255
	MaxMapNameBytes = 255
	MaxMapTypeBytes = 64
	MaxOutlineBytes = 16 << 10
	MaxMaps         = 1024
	maxAcks         = 256
	maxMarks        = 8192      // members of one report
	maxFrameMarks   = 256 << 10 // of all reports of one frame
)

// Map is one replicated map: its name, and the shape of its entries. Members exchange a map if
// name and shape are equal. Of one name, each shape is a map of its own.
type Map struct {
	Name       string // in the cluster, 1 to 255 bytes
	Type       string // of the kernel map, as bpftool prints it
	KeyBytes   int    // 1 or more
	ValueBytes int    // 0 or more; KeyBytes+ValueBytes is at most MaxEntryBytes
	// Since is when this member's map took the place of one with another shape, ns since the
	// Unix epoch; 0: it did not, as far as the member knows. Only a State carries it.
	Since int64
	// Outline lists the offsets of the struct members, see package outline. Only a State carries it, and only
	// if the receiver needs it.
	Outline string
	// OutlineID is a hash of the sender's outline; 0: the types are unknown. A State and a Batch carry it.
	OutlineID uint64
}

// SameShape reports whether both maps have the same type and sizes.
func (m Map) SameShape(o Map) bool {
	return m.Type == o.Type && m.KeyBytes == o.KeyBytes && m.ValueBytes == o.ValueBytes
}

// Shape describes the map without its name, for people.
func (m Map) Shape() string {
	return strings.ReplaceAll(fmt.Sprintf("%s, key %d bytes, value %d bytes", m.Type, m.KeyBytes, m.ValueBytes), " 1 bytes", " 1 byte")
}

// shape writes the name, type and sizes of a Map, in 4 fields.
func (w *writer) shape(m Map) {
	w.text(m.Name)
	w.text(m.Type)
	w.number(m.KeyBytes)
	w.number(m.ValueBytes)
}

func (r *reader) shape() Map {
	return Map{
		Name:       r.text(MaxMapNameBytes),
		Type:       r.text(MaxMapTypeBytes),
		KeyBytes:   r.number(MaxEntryBytes),
		ValueBytes: r.number(MaxEntryBytes),
	}
}

// Room is what one member's kernel map can hold. The zero Room: not reported.
type Room struct {
	MaxEntries int // of the kernel map
	Waiting    int // entries that the member knows and its kernel map had no room for
}

// State is a member's report of its maps. It travels in memberlist's push/pull, and as
// question and answer before anti-entropy.
type State struct {
	Nonce uint64 // the same in question and answer; 0 in push/pull
	Reply bool   // an answer is wanted
	Ready bool   // the sender has completed its first exchange
	Order uint64 // counts the sender's reports, from 1: the greater one is newer
	Maps  []MapState
	// Lacking names maps that the sender should have and has no kernel map of.
	Lacking []string
	// Capabilities is the sender's set. It is 0 in a push/pull.
	Capabilities Capabilities
}

// MapState is one map of a State.
type MapState struct {
	Map
	Filled bool // the sender has completed an exchange of it, or is alone with it
	Known  bool // Digest and Progress are there, as they were at one moment
	Room   Room
	Digest crdt.Digest

	Progress crdt.Report
}

// Encode returns the frame. Without Capabilities, as in a push/pull, it carries no outlines.
func (s State) Encode(sender string) []byte {
	announce := s.Capabilities != 0
	w := newFrame(KindState, sender, 6+optional(announce), 1024)
	w.uint(s.Nonce)
	w.flag(s.Reply)
	w.flag(s.Ready)
	w.uint(s.Order)
	w.array(len(s.Maps))
	for _, m := range s.Maps {
		outlined := announce && m.OutlineID != 0
		w.array(mapFields + 2*optional(outlined))
		w.shape(m.Map)
		w.flag(m.Filled)
		w.int(m.Since)
		w.number(m.Room.MaxEntries)
		w.number(m.Room.Waiting)
		if m.Known {
			w.blob(m.Digest[:])
		} else {
			w.blob([]byte{})
		}
		w.report(m.Progress)
		if outlined {
			w.uint(m.OutlineID)
			w.text(m.Outline)
		}
	}
	w.texts(s.Lacking)
	if announce {
		w.uint(uint64(s.Capabilities))
	}
	return w.finish()
}

// mapFields is how many fields a MapState has at least.
const mapFields = 10

// minMapBytes is the length of the shortest MapState: a byte for the record, for each field, and for both fields of the report.
const minMapBytes = 1 + mapFields + 2

func decodeState(r *reader) State {
	s := State{Nonce: r.uint(), Reply: r.flag(), Ready: r.flag(), Order: r.uint()}
	announced := r.array(MaxMaps)
	r.elements(announced, func() {
		r.record(mapFields, func() {
			m := MapState{Map: r.shape(), Filled: r.flag()}
			m.Since, m.Room = r.time(), Room{r.number(MaxRoom), r.number(MaxRoom)}
			switch digest := r.blob(len(m.Digest)); len(digest) {
			case 0:
			case len(m.Digest):
				m.Known = true
				copy(m.Digest[:], digest)
			default:
				r.fail("digest of %d bytes", len(digest))
			}
			m.Progress = r.report()
			if r.more() {
				m.OutlineID, m.Outline = r.uint(), r.text(MaxOutlineBytes)
			}
			if s.Maps == nil { // append would grow it to a multiple of the input's size
				s.Maps = make([]MapState, 0, min(announced, 1+r.src.Len()/minMapBytes))
			}
			s.Maps = append(s.Maps, m)
		})
	})
	r.list(MaxMaps, func() { s.Lacking = append(s.Lacking, r.text(MaxMapNameBytes)) })
	if r.more() {
		s.Capabilities = Capabilities(r.uint())
	}
	return s
}

// Report.Origin travels as the mark of originMark, which is no node ID. Its Mark.Has counts the
// seconds down from lastOrigin.
const (
	originMark = "(origin)"
	lastOrigin = math.MaxUint32
)

// report writes how far the members of a map are, as the sender knows it.
func (w *writer) report(r crdt.Report) {
	w.array(2)
	w.int(r.Floor)
	marks := r.Marks
	isOrigin := func(m crdt.Mark) bool { return m.Member == originMark }
	if slices.ContainsFunc(marks, isOrigin) { // State of 0.3.0 or older can have it, with the origin of another store.
		marks = slices.DeleteFunc(slices.Clone(marks), isOrigin)
	}
	if r.Origin != 0 {
		marks = append([]crdt.Mark{{Member: originMark, Has: lastOrigin - min(r.Origin/1e9, lastOrigin-1)}}, marks...)
	}
	w.array(len(marks))
	for _, m := range marks {
		w.array(7)
		w.text(m.Member)
		for _, t := range []int64{m.Has, m.Stable, m.Told, m.Seen, m.Out, m.Fence} {
			w.int(t)
		}
	}
}

func (r *reader) report() (report crdt.Report) {
	r.record(2, func() {
		report.Floor = r.time()
		r.list(maxMarks, func() {
			r.record(7, func() {
				m := crdt.Mark{Member: r.text(MaxNodeBytes), Has: r.time(), Stable: r.time(), Told: r.time(),
					Seen: r.time(), Out: r.time(), Fence: r.time()}
				if r.marks++; r.marks > maxFrameMarks {
					r.fail("more than %d marks", maxFrameMarks)
				}
				if m.Member == "" {
					r.fail("mark of no member")
				}
				if m.Member != originMark {
					report.Marks = append(report.Marks, m)
				} else if m.Has > 0 {
					report.Origin = max(lastOrigin-m.Has, 0) * 1e9
				}
			})
		})
	})
	return report
}

// time returns nanoseconds since 1970.
func (r *reader) time() int64 {
	t := r.int()
	if t < 0 {
		r.fail("time %d", t)
		return 0
	}
	return t
}

// Ack acknowledges batches by their Seq: they are merged.
type Ack []uint64

// Encode returns the frame.
func (a Ack) Encode(sender string) []byte {
	w := newFrame(KindAck, sender, 1, 64+9*len(a)+len(sender))
	w.array(len(a))
	for _, s := range a {
		w.uint(s)
	}
	return w.finish()
}

func decodeAck(r *reader) (a Ack) {
	r.list(maxAcks, func() { a = append(a, r.uint()) })
	return a
}

// Goodbye says that the sender leaves in order.
type Goodbye struct{}

// Encode returns the frame.
func (Goodbye) Encode(sender string) []byte { return newFrame(KindGoodbye, sender, 0, 512).finish() }

const (
	// Protocol is the number in each Meta. A member refuses all that announce another one.
	Protocol = 3

	// The first letter of a BootID tells the releases apart by what they can say. This release uses
	// bootLetter, as all have since 0.5.0, and admits the members from minBootLetter on.
	bootLetter    = 'p'
	minBootLetter = 'p'

	// BootIDBytes is the length of a BootID.
	BootIDBytes     = 16
	MaxVersionBytes = 64
	MaxZoneBytes    = 64
)

// Meta describes one run of a member. memberlist carries it, at most 512 bytes.
type Meta struct {
	Protocol int
	Node     string
	BootID   string // printable, BootIDBytes long
	Start    int64  // wall clock when the member was opened, ns since the Unix epoch
	Version  string
	Cluster  Cluster // encoded at the end of Version
	Zone     string  // encoded only if there is one, as a sixth field
}

// NewBootID makes a BootID of bootLetter, 4 random bytes and Meta.Origin.
func NewBootID(random []byte, origin int64) string {
	return fmt.Sprintf("%c%.7s%08x", bootLetter, hex.EncodeToString(random), uint32(origin/int64(time.Second)))
}

// IsOutdated reports whether a Meta.Name is that of a member whose release is too old to be admitted.
// Meta.Version cannot tell, because an embedding program puts its own number there.
func IsOutdated(name string) bool {
	return len(name) > BootIDBytes && name[len(name)-BootIDBytes] < minBootLetter
}

// Origin returns the least crdt.Report.Origin of the member's stores when it was opened. It is
// math.MaxInt64 if the BootID has no number there.
func (m Meta) Origin() int64 {
	seconds, err := strconv.ParseUint(m.BootID[len(m.BootID)/2:], 16, 32)
	if err != nil {
		return math.MaxInt64
	}
	return int64(seconds) * int64(time.Second)
}

// Name returns the name in memberlist. Each run has its own, so that a member that restarted
// is a new one at once.
func (m Meta) Name() string { return m.Node + "-" + m.BootID }

// Encode returns what memberlist carries.
func (m Meta) Encode() []byte {
	fields := 5
	if m.Zone != "" {
		fields = 6
	}
	w := newBody(fields, 0)
	w.number(m.Protocol)
	w.text(m.Node)
	w.text(m.BootID)
	w.int(m.Start)
	w.text(m.Cluster.addTo(m.Version))
	if m.Zone != "" {
		w.text(m.Zone)
	}
	return bytes.Clone(w.buf.Bytes())
}

// DecodeMeta is the reverse of Meta.Encode. The error wraps ErrMalformed.
func DecodeMeta(b []byte) (m Meta, err error) {
	r := newReader(b)
	r.left = r.array(maxFields)
	m = Meta{
		Protocol: r.number(255),
		Node:     r.text(MaxNodeBytes),
		BootID:   r.text(BootIDBytes),
		Start:    r.int(),
		Version:  r.text(MaxVersionBytes),
	}
	if r.more() {
		m.Zone = r.text(MaxZoneBytes)
	}
	if err := r.end(); err != nil {
		return Meta{}, err
	}
	m.Version, m.Cluster = cutCluster(m.Version)
	if m.Node == "" || len(m.BootID) != BootIDBytes || !Printable(m.Node+m.BootID+m.Version+m.Zone) {
		return Meta{}, fmt.Errorf("%w: node %q, boot ID %q", ErrMalformed, m.Node, m.BootID)
	}
	return m, nil
}

// Earlier reports whether m started before o. It is a total order.
func (m Meta) Earlier(o Meta) bool {
	return cmp.Or(cmp.Compare(m.Start, o.Start), cmp.Compare(m.Node, o.Node), cmp.Compare(m.BootID, o.BootID)) < 0
}
