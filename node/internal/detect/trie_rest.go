package detect

import (
	"context"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// A large LPM trie takes so long to read that its regular scans would use up the budget. But the
// kernel counts a trie's elements. While that count equals the store's, a scan can find only a new
// value, or as many new prefixes as deleted ones. So the scans rest: they come as rarely as extra
// scans do, but at least once in longestRest.
const longestRest = 30 * time.Second

// restsAt reports whether a regular scan that is due at a beat can wait.
func (sc *Scanner) restsAt(m *Map, beat int64) bool {
	_, isLimited := m.ScanLimit()
	isAwaited := m.awaited > m.scanBegan
	if isLimited || isAwaited || m.hasCounters() || !sc.Capture.ScansByDefault(m.Map) {
		return false
	}
	rest := min(extraRest*m.work.Typical(), longestRest)
	return !elapsed(m.scanBegan, beat, rest) && m.countAgrees()
}

// countAgrees reports whether the kernel counts as many elements as the store has entries.
func (m *Map) countAgrees() bool {
	watched := m.Kernel.Watched()
	if len(watched) != 1 {
		return false
	}
	trie, canCount := watched[0].(mapwatch.Skimmer)
	entries, _ := m.State.Store.Len()
	return canCount && trie.HasLen(entries)
}

// EndRest requests a scan if the map's regular scans rest, for a caller that compares with the whole
// store. It returns nil if they do not.
func (sc *Scanner) EndRest(ctx context.Context, m *Map) *Request {
	if !m.State.ScansRest || !m.isLive() {
		return nil
	}
	return sc.Request(ctx, m, false)
}
