package wire

// maxWays bounds the members of one Ways.
const maxWays = 256

// Ways says which members the sender does not reach in full. It reaches all others that it knows.
type Ways []Way

// Way is what passes between the sender of Ways and one member.
type Way struct {
	Node    string
	Streams bool // from the sender to the member
	Packets bool // there and back
	Hears   bool // packets of the member arrive at the sender
}

// Encode returns the frame.
func (ways Ways) Encode(sender string) []byte {
	w := newFrame(KindWays, sender, 1, 512)
	w.array(len(ways))
	for _, way := range ways {
		w.array(4)
		w.text(way.Node)
		w.flag(way.Streams)
		w.flag(way.Packets)
		w.flag(way.Hears)
	}
	return w.finish()
}

func decodeWays(r *reader) Ways {
	ways := Ways{}
	r.list(maxWays, func() {
		r.record(4, func() { ways = append(ways, Way{r.name(MaxNodeBytes), r.flag(), r.flag(), r.flag()}) })
	})
	return ways
}
