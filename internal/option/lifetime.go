package option

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/conn"
	"github.com/mapgossip/mapgossip/internal/engine/policy"
	"github.com/mapgossip/mapgossip/internal/field/schema"
)

// Four options decide when an idle element is deleted: IdleTimeout, Refresh, Expire and Timer. This
// file validates their combinations, and derives the values that they imply.

// maxImpliedRefresh caps the refresh interval that IdleTimeout implies. IdleTimeout is a program's
// longest timeout, but the interval must also suit its shortest one. The cap is under a quarter of
// 30 s, the usual timeout for UDP.
const maxImpliedRefresh = 7 * time.Second

// RefreshFor returns the refresh interval for a program that has this timeout.
func RefreshFor(timeout time.Duration) time.Duration {
	return min(maxImpliedRefresh, max(MinRefresh, (timeout/4).Truncate(time.Second)))
}

// imply derives Deletes and Refresh from IdleTimeout, unless they are set. It does nothing if the
// target is a glob, because each matching map has its own type and profile. kept is whether another
// map refers to this one.
func (p *Parsed) imply(kept bool) {
	if p.IdleTimeout == 0 || IsPattern(p.MapConfig) {
		return
	}
	p.Deletes = cmp.Or(p.Deletes, DeletesNewest)
	// A changing local number usually shows that packets use an element. But in a map that other
	// maps link to and that links to none, the number can be a reference count, which a program's
	// cleanup changes even on a host without traffic.
	counters := !kept || len(p.Links) > 0
	showsUse := func(f schema.Field) bool {
		return strings.HasPrefix(f.Name, "value") && (f.Kind == schema.Time || counters && (f.Kind == schema.Local && !f.References || f.Since != ""))
	}
	if p.Refresh == 0 && slices.ContainsFunc(p.FieldList, showsUse) {
		p.Refresh = RefreshFor(min(p.IdleTimeout, cmp.Or(p.Expire, p.IdleTimeout), cmp.Or(p.Timer, p.IdleTimeout)))
	}
}

// AdoptsTimers reports whether the option Timer makes the agent start and stop the bpf_timer of
// each element.
func (p *Parsed) AdoptsTimers() bool { return p.Timer != 0 }

// ImpliedTimer returns the idle time with which the agent manages the elements' bpf_timers if only
// IdleTimeout is set. It returns 0 if Timer is set, or would conflict with another option. The
// result applies only if a bpf_timer deletes each element, and no map links to this one. The caller
// must check both.
func (p *Parsed) ImpliedTimer() time.Duration {
	if p.Timer != 0 || HasCopies(p.MapConfig) || p.Deletes != DeletesNewest && (p.Apply != ApplyTakeover || p.Deletes == DeletesNone) {
		return 0
	}
	return p.IdleTimeout
}

func (p *Parsed) sameTimers(o *Parsed) bool {
	return p.Timer == o.Timer && (p.ImpliedTimer() > 0) == (o.ImpliedTimer() > 0)
}

// ScanLimit returns the longest time between two scans that the options allow, and false if they
// set no limit. Only a scan detects in-place changes and idle elements.
func (p *Parsed) ScanLimit() (limit time.Duration, limited bool) {
	limit = p.ExpiryScanLimit()
	if p.Refresh > 0 {
		limit = min(limit, p.Refresh/2)
	}
	return limit, limit < math.MaxInt64
}

// ExpiryScanLimit returns the longest time between two scans that Expire, IdleTimeout and Timer allow,
// so that idle elements are noticed in time. If none is set, it returns the maximum Duration.
func (p *Parsed) ExpiryScanLimit() time.Duration {
	limit := time.Duration(math.MaxInt64)
	if p.Expire > 0 {
		limit = min(limit, p.Expire/4)
	}
	if p.IdleTimeout > 0 { // With IdleTimeout alone, the agent may manage bpf_timers too, so scan as often as for Timer.
		limit = min(limit, p.IdleTimeout/conn.TimerScans)
	}
	if p.Timer > 0 {
		limit = min(limit, p.Timer/conn.TimerScans)
	}
	return limit
}

// DeclaresActivity reports whether the options give the agent a way to tell that an element is in use.
func (p *Parsed) DeclaresActivity() bool {
	return p.Refresh > 0 || p.Timer > 0 || slices.ContainsFunc(p.FieldList, func(f schema.Field) bool { return f.Kind == schema.Time })
}

// ActivityOptions returns, as text, the options that decide whether an entry is replicated again just
// because packets use its element. State directories hold this text, so its format must not change.
func ActivityOptions(c MapConfig) string {
	return fmt.Sprintf("refresh=%s timer=%s fields=%s", c.Refresh, c.Timer, schema.Effective(c.Fields))
}

// Rules converts the options of p to the form that reconcile.Map takes. scanInterval is the time
// between scans, which stands in for Refresh if no map with links sets that. hasTimer reports
// whether the values of the named map have a bpf_timer.
func (s Set) Rules(p *Parsed, scanInterval time.Duration, hasTimer func(name string) bool) policy.Options {
	o := policy.Options{
		OneHost:      p.Deletes == DeletesNewest || p.Apply == ApplyTakeover,
		Copies:       HasCopies(p.MapConfig),
		Apart:        p.Into != "",
		SendOnly:     p.Direction == DirectionSend,
		EvictDeletes: p.Evict == EvictDelete,
		IdleTimeout:  p.IdleTimeout,
		Refresh:      p.Refresh,
		Expire:       p.Expire,
		Timer:        p.Timer,
		Pair:         p.Apply == ApplyTakeover,
		PerCPU:       p.PerCPU != "",
		AnyCPU:       p.PerCPU == PerCPUAny || p.PerCPU == PerCPUSum,
		TakesPorts:   len(p.Allocators) > 0,
		Beside:       s.HasBeside(p),
		HasCounts:    slices.ContainsFunc(p.FieldList, func(f schema.Field) bool { return f.Kind == schema.Count }),
		Connections:  p.Expire > 0 && s.ConnectionEvidence(p, hasTimer) != "",
	}
	o.Updates, o.Deletes = policies(p.MapOptions)
	o.Deadlines = !o.SendOnly && !o.Apart && s.anyKeeper(*p, func(keeper *Parsed) bool {
		return slices.ContainsFunc(keeper.FieldList, func(f schema.Field) bool { return f.Deadline })
	})
	o.Keeps = len(p.Links) > 0
	if s.IsKept(p.Name) {
		var refresh time.Duration
		for i := range s {
			if len(s[i].Links) > 0 {
				refresh = max(refresh, s[i].Refresh)
			}
		}
		o.Kept = 2 * cmp.Or(refresh, scanInterval)
	}
	return o
}

// policies returns whether local updates and local deletes are replicated, kept local, or undone.
func policies(o MapOptions) (updates, deletes policy.Fate) {
	switch {
	case o.Direction == DirectionReceive:
		return policy.FateUndo, policy.FateUndo
	case o.Events == EventsDelete:
		return policy.FateStay, policy.FateSpread
	case o.Events == EventsUpdate:
		return policy.FateSpread, policy.FateStay
	case o.Deletes == DeletesNone:
		return policy.FateSpread, policy.FateUndo
	// A host may delete only its own elements. That does not apply with takeover, where the active
	// host may delete its peer's too.
	case o.Deletes == DeletesNewest && o.Apply != ApplyTakeover:
		return policy.FateSpread, policy.FateOwn
	}
	return policy.FateSpread, policy.FateSpread
}

func checkIdleTimeout(m MapConfig) error {
	conflict := func(other string) error {
		return fmt.Errorf("idle-timeout lets only the owner of a connection end it, so the agent must send and write both updates and deletes, and %s prevents that: leave one out", other)
	}
	switch {
	case m.IdleTimeout < MinRefresh:
		return fmt.Errorf("idle-timeout %s: want at least %s", m.IdleTimeout, MinRefresh)
	case m.Direction == DirectionSend, m.Direction == DirectionReceive:
		return conflict("direction=" + string(m.Direction))
	case m.Events == EventsUpdate, m.Events == EventsDelete:
		return conflict("events=" + string(m.Events))
	case m.Evict == EvictDelete && m.Deletes == "":
		return errors.New("idle-timeout lets only the owner of a connection end it, and evict=delete lets an eviction on any host end it: leave one out")
	case m.Refresh > max(MinRefresh, m.IdleTimeout/expireRefreshes):
		return fmt.Errorf("idle-timeout %s: want at least %d times refresh, %s, or connections in use would look idle on other hosts: leave refresh out, it is implied",
			m.IdleTimeout, expireRefreshes, expireRefreshes*m.Refresh)
	}
	return nil
}

// checkTimer validates the option timer against the other options.
func checkTimer(o MapConfig) error {
	switch {
	case o.Timer == 0:
	case o.Timer < expireRefreshes*o.Refresh:
		return fmt.Errorf("timer %s: want at least %d times refresh, %s, or elements in use on another host would go", o.Timer, expireRefreshes, expireRefreshes*o.Refresh)
	case o.Direction == DirectionSend:
		return errors.New("timer is for elements that the agent writes, and with direction=send it never writes to this host's map: leave one out")
	case o.Direction == DirectionReceive || o.Deletes == DeletesNone || o.Events == EventsUpdate:
		return errors.New("timer makes the kernel delete what is idle, and direction=receive, deletes=none and events=update keep deletes from going out: leave one out")
	case o.Deletes != DeletesNewest && (o.Deletes != "" || o.IdleTimeout == 0) && o.Apply != ApplyTakeover:
		return errors.New("timer: a connection that has moved to another host would end everywhere when its timer here does: add idle-timeout, or write deletes=newest")
	}
	return nil
}

// Warning describes an effect of a map's options that the user may not intend.
type Warning struct {
	Map, Text string
	Harmful   bool // The options delete connections that the program would keep.
}

// Warnings returns the effects of a valid configuration that the user may not intend.
func Warnings(maps []MapConfig) (warnings []Warning) {
	s := ParseAll(maps).withProfiles().Inherit()
	warnings = s.profileWarnings()
	for _, m := range s {
		if evidence := s.expiryRefusal(m); evidence != "" {
			warnings = append(warnings, Warning{m.Name, ExpireRefused(&m, evidence), false})
		} else if s.expiresCounters(m) {
			refresh := max(MinRefresh, (m.Expire / 4).Truncate(time.Second))
			warnings = append(warnings, Warning{m.Name, fmt.Sprintf("counting does not renew an entry, so expire=%s also deletes counters that are in use: "+
				"add refresh=%s, unless entries must end despite traffic, as bans do", m.Expire, refresh), false})
		}
		switch {
		case m.Timer > 0 && len(m.Links) > 0 && m.Expire == 0 && m.IdleTimeout == 0:
			warnings = append(warnings, Warning{m.Name, fmt.Sprintf("the timer of a connection that has moved ends only its element here, so what it keeps never ends, and its port is never free again: add idle-timeout=%s", m.Timer), false})
		case m.Expire > 0 && m.Expire < m.IdleTimeout:
			warnings = append(warnings, Warning{m.Name, fmt.Sprintf("expire=%s is shorter than idle-timeout=%s, and also deletes on the owner's host: leave expire out", m.Expire, m.IdleTimeout), true})
		case m.Timer > 0 && m.Timer < m.IdleTimeout:
			warnings = append(warnings, Warning{m.Name, fmt.Sprintf("timer=%s is shorter than idle-timeout=%s, so idle connections that have moved can end too early: write timer=%[2]s", m.Timer, m.IdleTimeout), false})
		case m.Expire > 0 && m.Expire < m.Timer:
			warnings = append(warnings, Warning{m.Name, fmt.Sprintf("expire=%s is shorter than timer=%s, your program's longest idle time: write expire=%s, or a shorter timer", m.Expire, m.Timer, 2*m.Timer), true})
		case s.risksSplitBrain(m):
			warnings = append(warnings, Warning{m.Name, "apply=takeover without idle-timeout: if both hosts become active, the cleanup of the host without traffic deletes the other host's connections: " +
				"add idle-timeout with your program's longest timeout, or deletes=all if nothing deletes idle elements", false})
		}
	}
	return warnings
}

// expiryRefusal returns the ConnectionEvidence for which the options alone make the agent refuse
// Expire in m, or "".
func (s Set) expiryRefusal(m Parsed) string {
	if m.Expire == 0 || s.showsActivity(m) {
		return ""
	}
	return s.ConnectionEvidence(&m, func(string) bool { return false })
}

// expiresCounters reports whether Expire deletes elements of m in which programs still count, and
// Refresh would prevent that. Expire never implies Refresh, because a ban that counts its hits would
// then last as long as its client sends.
func (s Set) expiresCounters(m Parsed) bool {
	counts := slices.ContainsFunc(m.FieldList, func(f schema.Field) bool { return f.Kind == schema.Count })
	sends := m.Direction != DirectionReceive && m.Events != EventsDelete
	return counts && sends && m.Expire > 0 && m.Refresh == 0 && !s.IsKept(m.Name)
}

// risksSplitBrain reports whether m could lose connections if two hosts are active at once: the
// program on the host without traffic deletes them as idle, and the deletes are replicated. That
// affects a map of connections with apply=takeover and without idle-timeout, refresh or timer. If
// another map has one of these options, a map that shows no activity is taken to hold settings.
func (s Set) risksSplitBrain(m Parsed) bool {
	protected := func(p Parsed) bool { return p.IdleTimeout > 0 || p.Refresh > 0 || p.Timer > 0 }
	updates, deletes := policies(m.MapOptions)
	twoWay := updates == policy.FateSpread && deletes == policy.FateSpread && m.Direction != DirectionSend
	if m.Apply != ApplyTakeover || !twoWay || m.Deletes == DeletesAll || protected(m) || s.IsKept(m.Name) {
		return false
	}
	return m.DeclaresActivity() || m.Profile == "" && !slices.ContainsFunc(s, protected)
}

// ExpireRefused returns the message that explains why the agent does not expire old entries of p,
// with the remedy. evidence is the reason to believe that its elements are connections, see
// ConnectionEvidence.
func ExpireRefused(p *Parsed, evidence string) string {
	advice := "name the time of the last packet (fields) or the idle time of a bpf_timer (timer), let the map whose elements refer to these keep them (keeps), or write idle-timeout in place of expire"
	if p.DeclaresActivity() {
		advice = "let the map whose elements refer to these keep them (keeps)"
	}
	return fmt.Sprintf("expire=%s is refused until an element shows that it is in use, because %s, so live connections could end: %s; "+
		"if this map holds no connections, give it a group of its own and no option for connections", p.Expire, evidence, advice)
}

// Unsent returns why the standby receives no connections of a map with apply=takeover, or "" if it
// does receive them. The text is worded to follow the map's name.
func (m *Parsed) Unsent() string {
	if m.Apply == ApplyTakeover && (m.Direction == DirectionReceive || m.Events == EventsDelete) {
		return "sends no updates to the standby: remove its options direction and events"
	}
	return ""
}
