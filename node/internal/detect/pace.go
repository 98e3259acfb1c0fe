package detect

import (
	"cmp"
	"math"
	"time"
)

const (
	// searchShare is the part of quickShare that remains for quick scans that search in the kernel,
	// however long the regular scans take. Such a search is much cheaper than a regular scan, so it
	// pays off even in the largest maps.
	searchShare = 0.05
	// minPeriod is the shortest time between two quick scans. Less would gain little, because it
	// takes about as long to look a new key up and send it.
	minPeriod = 10 * time.Millisecond
	// slowDown makes quick scans fade out when inserts stop: the time between two of them is at
	// least the time since the last insert, divided by slowDown.
	slowDown = 16
	// maxGap limits how far rare inserts into a list space its quick scans.
	maxGap = 250 * time.Millisecond
)

// pace has the inputs that decide how often one map gets a quick scan.
type pace struct {
	Maps     int           // This many maps share quickShare equally, so that a large map cannot slow down a small one.
	Regular  float64       // The map's regular scans take this share of a core, which its quick scans leave to them.
	Work     time.Duration // One quick scan takes this long.
	Searches bool          // The quick scans search for new keys in the kernel, instead of copying the map.
	Gap      time.Duration // Quick scans need not come more often than this, see meanGap.
	Idle     time.Duration // No program has added a key for this long.
}

// Period returns the time between the beginnings of two quick scans. It is math.MaxInt64, for
// never, if the regular scans leave no time for them.
func (p pace) Period() time.Duration {
	share := quickShare/float64(p.Maps) - p.Regular
	if p.Searches {
		share = max(share, searchShare/float64(p.Maps))
	}
	if share <= 0 || float64(p.Work)/share >= math.MaxInt64 {
		return math.MaxInt64
	}
	return max(minPeriod, p.Gap, p.Idle/slowDown, time.Duration(float64(p.Work)/share))
}

// meanGap updates the moving mean of the time between two inserts, after some more of them have come
// within the time passed. With quick scans that far apart, a crash loses half an insert on average.
func meanGap(mean, passed time.Duration, inserts int) time.Duration {
	const weight = 3 // The mean so far counts as this many inserts.
	return min(maxGap, (weight*mean+passed)/time.Duration(weight+inserts))
}

// workTimes has the durations of the last two scans of one kind.
type workTimes [2]time.Duration

// Add notes the latest scan.
func (w *workTimes) Add(took time.Duration) { *w = workTimes{took, cmp.Or(w[0], took)} }

// Latest returns the duration of the latest scan, or 0 before the first scan.
func (w *workTimes) Latest() time.Duration { return w[0] }

// Typical returns the shorter of the two durations, because a single slow scan has probably waited
// for the CPU. It returns 0 before the first scan.
func (w *workTimes) Typical() time.Duration { return min(w[0], w[1]) }
