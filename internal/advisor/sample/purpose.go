package sample

import (
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/bpf/layout"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Purpose is what a map is for.
type Purpose uint8

const (
	// Connections is also the purpose of any state that shows no other purpose, because the options
	// for connections protect the host that has the traffic.
	Connections  Purpose = iota
	List                 // People or a daemon edit the elements, which have no end.
	TimedBans            // Each element has its own end, which packets do not put off.
	Counting             // Programs raise counters, and are not known to decide by them.
	Quota                // Programs raise a counter of each client, and decide by it.
	Windows              // Programs reset a counter in each window of a rate limit.
	TokenBuckets         // Programs refill and spend the tokens of a rate limit.
)

// Subject is what Judge needs to know about a map beside its samples.
type Subject struct {
	Name        string
	Array, Trie bool
	CodeRead    bool           // CodeRead is true if the programs were read, even if none uses the map.
	Fields      []schema.Field // Fields are the configured fields.
}

// Judgement says what a map is for, and which members of its value the purpose is about. It names
// only counters and tokens that have no configured field.
type Judgement struct {
	Purpose Purpose
	// Sure is false if the evidence fits another purpose too, so the user must be asked.
	Sure bool
	// OfClients is true if the map seems to filter by client, unlike a table of connections.
	OfClients bool
	// Limit is the rate limit that the value may hold. A map of connections can have one, too.
	Limit Limit
	// Counters names the numbers that programs only raise. For a Quota, programs decide by them.
	Counters []string
	// Start names a timestamp that may start a window of the Counters, whose reset was not seen.
	Start string
	// Ban names the end of a ban that shares its value with the counter that leads to the ban.
	Ban string
	// Advice has the fields of Watched.Advise, revised for a Limit that is Sure. Its Doubts do not
	// mention the Limit.
	Advice Advice
}

// Judge decides what a map is for. The commands suggest and agent --check and a running agent all
// call it, and differ only in the evidence that they have.
func Judge(w *Watched, s Subject) (j Judgement) {
	if w.host == nil {
		return j
	}
	j.Advice = w.adviseNumbers()
	times := w.timesOf(j.Advice)
	starts := slices.DeleteFunc(slices.Clone(times), w.isBanEnd)
	ofClients := w.isOfClients(s)
	j.OfClients = ofClients
	j.Limit = w.findLimit(starts, w.covered(j.Advice.Fields), w.declared(s.Fields))
	if j.Limit.Purpose == TokenBuckets {
		// The lines for a bucket make its timestamps local, which would cost connections their failover.
		j.Limit.Sure = ofClients && (j.Limit.Sure || hintsAtLimits(s.Name))
	}
	j.Limit.revise(w, &j.Advice)
	j.Counters = slices.DeleteFunc(Counters(w, s.Fields), func(name string) bool { return j.Limit.Covers(w, name) })
	j.Start = w.possibleStart(j.Counters, starts)
	decisive := slices.DeleteFunc(slices.Clone(j.Counters), func(name string) bool { return !w.evidence(w.wordAt(name)).reads })
	leadsToBan := j.Limit.Purpose != Connections || j.Start != "" || w.countsAttempts(w.declared(s.Fields))
	if at := slices.IndexFunc(times, w.isBanEnd); at >= 0 && ofClients && leadsToBan {
		j.Ban = times[at].name
	}

	// Packets may use the elements of a rate limit as connections too, if another timestamp shows that.
	onlyLimit := len(starts) == 1 && !w.servesConnections()
	addsInPlace := !slices.ContainsFunc(decisive, func(name string) bool { return !w.addsInPlace(w.wordAt(name)) })
	switch {
	case j.Limit.Purpose == Windows && j.Limit.Sure && onlyLimit, j.Limit.Purpose == TokenBuckets && j.Limit.Sure:
		j.Purpose = j.Limit.Purpose
		j.Sure = true
	case j.Limit.Purpose != Connections && ofClients:
		j.Purpose = j.Limit.Purpose
	case j.Limit.Purpose != Connections:
	case ofClients && (j.Ban != "" || w.holdsTimedBans(s, j.Advice, times)):
		j.Purpose = TimedBans
		j.Sure = HintsAtBans(s.Name)
	case len(times) > 0:
	case ofClients && len(decisive) > 0 && addsInPlace:
		j.Purpose = Quota
		j.Counters = decisive
		// Programs also read the hit counter of a ban, as to log its first hit.
		j.Sure = w.readsBeside(decisive) || hintsAtLimits(s.Name) || HasWord(s.Name, "quota", "quotas")
	case w.holdsList(s, j.Advice):
		j.Purpose = List
		j.Sure = true
	case len(j.Counters) > 0 && (ofClients || w.Life(j.Advice).Counts):
		j.Purpose = Counting
	}
	return j
}

// wordAt returns the named bytes of the value as one number.
func (w *Watched) wordAt(name string) word {
	m := w.locate(schema.Field{Name: name, Kind: schema.Same})
	return rawWord("value", m.At, m.Bytes)
}

// servesConnections reports whether the code or the types show more than a filter: the values go
// into packets, choose an interface, or have a timer.
func (w *Watched) servesConnections() bool {
	return Does(w.Uses, code.Sends) || Does(w.Uses, code.IsInterface) || HasTimer(w.Value.Layout)
}

// isOfClients reports whether a map seems to filter by client: its keys are single addresses or
// prefixes, unlike the tuples of connections, or its name says so.
func (w *Watched) isOfClients(s Subject) bool {
	const ipv4Bytes, ipv6Bytes = 4, 16
	key := w.Key.Layout
	isTuple := key.Kind == layout.Struct && len(key.Fields) != 1
	isIPv6 := w.Key.Bytes == ipv6Bytes && key.Known() && !isTuple
	isAddress := w.Key.Bytes == ipv4Bytes || isIPv6 || s.Trie
	looksLikeFilter := isAddress || HintsAtBans(s.Name) || hintsAtLimits(s.Name)
	return !s.Array && !w.servesConnections() && looksLikeFilter
}

// isBanEnd reports whether a timestamp is the end of a ban, and not that of a window. Programs
// store both in the same way, so only the name, or a second timestamp beside it, tells them apart.
func (w *Watched) isBanEnd(of word) bool {
	name := memberName(of.name)
	if HintsAtBans(name) || HasWord(name, "block") {
		return true
	}
	storesStart := func(u code.Use) bool { return !u.Key && u.At != of.at && u.Does == code.StoresClock }
	comparesOther := func(u code.Use) bool { return !u.Key && u.At != of.at && u.Does == code.ComparesClock }
	return w.evidence(of).ends && slices.ContainsFunc(w.Uses, storesStart) && slices.ContainsFunc(w.Uses, comparesOther)
}

// holdsTimedBans reports whether each element has an end, and packets change nothing but counters in
// it. Every host then knows when an element is over, so no host's cleanup deletes one too early.
func (w *Watched) holdsTimedBans(s Subject, a Advice, times []word) bool {
	isEnd := func(of word) bool {
		t := w.evidence(of)
		return t.ends || len(t.compares) > 0 && !t.written
	}
	if HintsAtBans(s.Name) {
		return len(times) > 0 && (len(w.Uses) == 0 || slices.ContainsFunc(times, isEnd))
	}
	renewed := func(of word) bool { return w.evidence(of).inPlace || w.isPutOff(of, a) }
	return slices.ContainsFunc(times, isEnd) && !slices.ContainsFunc(times, renewed) && !w.ChangesShared(a)
}

// isPutOff reports whether the samples show that a timestamp was replaced again and again while it
// was still ahead, as the end of a session is with each packet.
func (w *Watched) isPutOff(of word, a Advice) bool {
	at := slices.IndexFunc(a.Fields, func(f Advised) bool { return f.Name == of.name })
	if at < 0 {
		return false
	}
	clock := w.host.Monotonic(a.Fields[at].Unit)
	early := 0
	for _, numbers := range w.series(of, nil) {
		for i := 1; i < len(numbers) && clock != nil; i++ {
			if numbers[i-1].n > clock(numbers[i].to) || a.Fields[at].present {
				early++
			}
		}
	}
	return early >= FewElements
}

// holdsList reports whether a map looks like a list of rules that never expire: its name or type
// suggests rules, and its values cannot hide an unrecognized timestamp. Programs only read it, but
// in a list of bans they may also count hits or insert elements.
func (w *Watched) holdsList(s Subject, a Advice) bool {
	if !s.CodeRead || s.Array || HasTimer(w.Value.Layout) {
		return false
	}
	constant := !w.ChangesInPlace() && len(a.Fields) == 0 && w.ValuesRepeat()
	if HintsAtBans(s.Name) {
		return constant || !Inserts(w.Uses) && w.Life(a).Counts
	}
	suggestsRules := s.Trie || HasWord(s.Name, "rule", "rules", "acl", "routes", "config", "settings")
	return constant && !Inserts(w.Uses) && suggestsRules
}

// countsAttempts reports whether programs add to a number that is not declared, and decide by it.
// Unlike Counters, it accepts a number that they also set back.
func (w *Watched) countsAttempts(declared []bool) bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		addsToValue := !u.Key && u.Does == code.Adds
		isOpenCounter := addsToValue && u.At < len(declared) && !declared[u.At]
		return isOpenCounter && w.evidence(rawWord("value", u.At, u.Bytes)).reads
	})
}

// readsBeside reports whether programs read other bytes of the value than the counters, such as the
// amount that a quota allows.
func (w *Watched) readsBeside(counters []string) bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		isCounter := func(name string) bool { of := w.wordAt(name); return schema.Overlap(u.At, u.Bytes, of.at, of.bytes) }
		readsWideNumber := !u.Key && u.Does == code.Reads && u.Bytes >= 4
		return readsWideNumber && !slices.ContainsFunc(counters, isCounter)
	})
}

// addsInPlace reports whether programs add to a number in existing elements. If they add to a copy
// and write the whole element, the code does not show their resets.
func (w *Watched) addsInPlace(of word) bool {
	return slices.ContainsFunc(w.Uses, func(u code.Use) bool {
		return u.InPlace && u.Does == code.Adds && touchesValue(u, of.at, of.bytes)
	})
}

// possibleStart returns the name of a timestamp that may start a window in which one of the counters
// rises, or "". A window that is longer than the sampling looks like a plain counter.
func (w *Watched) possibleStart(counters []string, starts []word) string {
	for _, name := range counters {
		of := w.wordAt(name)
		for _, start := range starts {
			same, _ := w.movesBeside(of, start)
			mayRise := same.grew > 0 || w.changes == 0
			if !w.NoCounts && !w.addsInPlace(of) && mayRise {
				return start.name
			}
		}
	}
	return ""
}

// HintsAtBans reports whether a word in a name suggests a list of clients to block or to allow.
func HintsAtBans(name string) bool {
	return HasWord(name, "ban", "bans", "banned", "blocked", "blocklist", "blacklist", "deny", "denied", "denylist", "allowlist", "whitelist")
}

// hintsAtLimits reports whether a name suggests rate limits.
func hintsAtLimits(name string) bool {
	return HasWord(name, "bucket", "buckets", "rate", "rates") || strings.Contains(strings.ToLower(name), "limit")
}
