package detect

import (
	"hash/maphash"
	"math"
	"time"
)

const (
	// leastCountWork is how long each scan may work for counters. A scan of a large map may work
	// for them as long as for its read.
	leastCountWork = 125 * time.Millisecond
	// leastTurn keeps a scan that was stalled from making the next turn empty.
	leastTurn = 1.0 / 4096
	// A turn is at most turnGrowth times the previous one, which may have had few changes by chance.
	turnGrowth = 4
)

// countTurns keeps counters from holding up the scans that feed them, because the same scans find
// the changes of connections and rules. If more counters change than one scan may exchange, they
// take turns: each scan takes the next part of the keys, in the order of their hashes. The zero
// value gives each scan all keys.
type countTurns struct {
	seed    maphash.Seed
	next    uint32  // The next turn begins at this hash.
	leftOut float64 // The next turn leaves out this share of the keys.
	covered float64 // The turns of the present round have had this share of the keys.
	rounds  gaps    // rounds measures the time in which all keys get their turn.
}

// turn is the part of the keys whose counters one scan takes.
type turn struct {
	seed  maphash.Seed
	from  uint32
	share float64
}

var wholeTurn = turn{share: 1}

func (t turn) isWhole() bool { return t.share == 1 }

func (t turn) hashes() uint32 { return uint32(t.share * math.MaxUint32) }

// has reports whether it is the turn of a key.
func (t turn) has(key []byte) bool {
	return t.isWhole() || uint32(maphash.Bytes(t.seed, key))-t.from < t.hashes()
}

// Next returns the turn of a scan that begins now.
func (c *countTurns) Next() turn { return turn{seed: c.seed, from: c.next, share: 1 - c.leftOut} }

// Ended notes that a scan has had its turn, and sizes the next one. reading and counting are the
// scan's work for the read and for the counters.
func (c *countTurns) Ended(t turn, reading, counting time.Duration, now int64) {
	if c.seed == (maphash.Seed{}) {
		c.seed = maphash.MakeSeed()
	}
	c.next = t.from + t.hashes()
	c.covered += t.share
	if c.covered >= 1 {
		c.covered = 0
		c.rounds.Read(now)
	}
	allowed := max(leastCountWork, reading)
	share := t.share * min(turnGrowth, float64(allowed)/float64(max(counting, 1)))
	c.leftOut = 1 - min(1, max(leastTurn, share))
}
