package engine_test

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/engine"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/maptest"
	"github.com/mapgossip/mapgossip/test/need"
	"github.com/mapgossip/mapgossip/test/raceproc"
)

// stories returns the scenarios to explore. The result whole has those with three writes and two remote entries. parts has the
// same scenarios without the last write or without the first remote entry, which are ten times quicker to explore.
func stories() (whole, parts []story) {
	gone := engine.Content{}
	for _, base := range []bool{false, true} {
		for lost := -1; lost < 3; lost++ {
			for _, first := range []string{"old", "now", "ahead"} {
				for _, second := range []string{"now", "ahead"} {
					for _, kind := range []string{"values", "local delete", "own deletes", "undone deletes", "remote delete", "refusal", "touched", "repeat", "fields", "evict", "evict touched", "evict and delete", "evict never"} {
						if (kind == "refusal" || kind == "repeat") && lost >= 0 || kind == "touched" && lost > 0 ||
							strings.HasPrefix(kind, "evict") && (first != "now" || lost != -1 && lost != 1) ||
							kind != "evict" && strings.HasPrefix(kind, "evict") && lost >= 0 {
							continue
						}
						s := story{lost: lost, base: base, scans: 1,
							writes:  []engine.Content{value("w0"), value("w1"), value("w2")},
							remotes: []remoteWrite{{value("r0"), first}, {value("r1"), second}}}
						switch kind {
						case "local delete":
							s.writes[1] = gone
						case "own deletes":
							s.writes[1], s.options.Deletes = gone, policy.FateOwn
						case "undone deletes":
							s.writes[1], s.options.Deletes = gone, policy.FateUndo
						case "remote delete":
							s.remotes[1].Content = gone
						case "refusal":
							s.refusal = true
						case "touched":
							s.touched = true
						case "fields": // The second write changes only the byte that is not replicated.
							s.writes = []engine.Content{value("ax"), value("ay"), value("bx")}
							s.remotes[0].Content, s.remotes[1].Content, s.fields = value("rx"), value("sx"), true
						case "evict":
							s.writes[1], s.evicts = gone, 1
						case "evict touched":
							s.writes[1], s.evicts, s.touched = gone, 1, true
						case "evict and delete":
							s.writes[1], s.writes[2], s.evicts = gone, gone, 1
						case "evict never": // The map is an LRU map, but a program deletes the key.
							s.writes[1], s.evicts = gone, len(s.writes)
						case "repeat": // A program writes the same value as a remote entry.
							s.writes[1] = value("r0")
						}
						s.name = fmt.Sprintf("base %t lost %d remotes %s %s %s", base, lost, first, second, kind)
						whole = append(whole, s)
						if few := s; lost < 2 {
							few.writes, few.name = s.writes[:2], s.name+", two writes"
							parts = append(parts, few)
						}
						s.remotes, s.name = s.remotes[1:], s.name+", one remote"
						parts = append(parts, s)
					}
				}
			}
		}
	}
	return whole, parts
}

// TestExplore checks the promises of the package documentation for one key (see world), over every interleaving of up to three
// local writers, two remote entries, late records, one lost record, one refused write and a scan. It explores one in 40 of the
// shortened stories, or one in 10 in an exhaustive run. With MAPGOSSIP_EXPLORE=1 it explores all shortened stories and some of
// full length.
func TestExplore(t *testing.T) {
	need.Long(t)
	whole, all := stories()
	every := 40 * raceproc.Slower
	if os.Getenv("MAPGOSSIP_EXHAUSTIVE") != "" {
		every = 10
	}
	if os.Getenv(maptest.Explored) != "" {
		every = 1
		for i := 0; i < len(whole); i += 60 {
			all = append(all, whole[i])
		}
	}
	var states, told atomic.Int64
	var next atomic.Int64
	for range runtime.GOMAXPROCS(0) {
		t.Run("", func(t *testing.T) {
			t.Parallel()
			for i := next.Add(int64(every)) - int64(every); i < int64(len(all)) && !t.Failed(); i = next.Add(int64(every)) - int64(every) {
				n, err := explore(&all[i])
				if err != nil {
					t.Errorf("%s: %v", all[i].name, err)
				}
				states.Add(int64(n))
				told.Add(1)
			}
			t.Logf("%d of %d stories, %d states so far", told.Load(), len(all), states.Load())
		})
	}
}

// BenchmarkSettle measures the settling of keys whose records lack the value, as with fentry capture. Records with values are
// the yardstick.
func BenchmarkSettle(b *testing.B) {
	for _, keys := range []int{1000, 100000} {
		for _, kind := range []mapwatch.Kind{mapwatch.Updated, mapwatch.Touched} {
			b.Run(fmt.Sprintf("%d keys/%s", keys, map[mapwatch.Kind]string{mapwatch.Updated: "records", mapwatch.Touched: "lookups"}[kind]), func(b *testing.B) {
				for b.Loop() {
					m := maptest.New(policy.Options{})
					now := int64(time.Hour)
					for i := range keys {
						now++
						m.Record(&mapwatch.Change{Kind: kind, Key: maptest.Number(i), Value: maptest.Number(i), Captured: now}, now, now)
					}
					for m.Unsettled.Len() > 0 {
						now += engine.LookupDelay
						for _, key := range m.DueLookups(1024, now) {
							maptest.LookedUp(m, key, now, engine.Element([]byte(key)))
						}
						m.Settle(now+1, now+1, maptest.Wall)
					}
					if live, _ := m.Store.Len(); live != keys {
						b.Fatalf("%d of %d keys", live, keys)
					}
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*keys), "ns/key")
			})
		}
	}
}
