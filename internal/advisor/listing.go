package advisor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/host"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/internal/text/phrase"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Sharing says whether hosts can share a map by its target alone. The values are a contract.
type Sharing string

const (
	AsItIs      Sharing = "yes"
	WithOptions Sharing = "with options"
	CannotTell  Sharing = "cannot tell"
	NotShared   Sharing = "no"
)

// Summary condenses what SuggestOne would propose for a map after a single read.
type Summary struct {
	mapwatch.Listed // Target ends in /* for a map of maps that has inner maps.
	Sharing         Sharing
	Why             string // Why is empty for AsItIs.
}

// Summarize returns a Summary of each map that still exists, those that are easiest to share first.
// Once ctx has ended, it reads no more elements and code, and cannot tell what they would show.
func Summarize(ctx context.Context, kernel mapwatch.Kernel, view *host.View, maps []mapwatch.Listed) ([]Summary, error) {
	_ = view.Begin(true) // Reading jiffies needs a privilege, and the view works without them.
	if err := view.Begin(false); err != nil {
		return nil, err
	}
	view.ReadInterfaces()
	s := summarizer{kernel: kernel, view: view, profiles: profile.All(), outers: make(map[uint32]mapwatch.Listed)}
	s.programs, _ = kernel.Programs() // Kernel.Uses fails for the same reason, and each Summary says so.
	// The few maps that hundreds of programs use must not take the time of all others.
	maps = slices.SortedStableFunc(slices.Values(maps), func(a, b mapwatch.Listed) int { return len(a.Programs) - len(b.Programs) })
	var all []Summary
	for _, m := range maps {
		if summary, exists := s.summarize(ctx, m); exists {
			all = append(all, summary)
		}
	}
	for i := range all {
		s.noteOuter(&all[i])
	}
	order := []Sharing{AsItIs, WithOptions, CannotTell, NotShared}
	slices.SortFunc(all, func(a, b Summary) int {
		return cmp.Or(slices.Index(order, a.Sharing)-slices.Index(order, b.Sharing), cmp.Compare(a.ID, b.ID))
	})
	return all, nil
}

// summarizer has what the maps of one call of Summarize have in common.
type summarizer struct {
	kernel   mapwatch.Kernel
	view     *host.View
	profiles []profile.Profile
	programs []mapwatch.Program
	outers   map[uint32]mapwatch.Listed // outers has the outer map of each inner map so far.
}

func (s summarizer) summarize(ctx context.Context, m mapwatch.Listed) (_ Summary, exists bool) {
	// Each use of a target with a name would search the kernel's maps again.
	one := []observation{{target: mapwatch.Target{ID: m.ID}.String()}}
	defer closeAll(one)
	o := &one[0]
	uses := s.glance(ctx, o)
	if errors.Is(o.err, mapwatch.ErrNotFound) {
		return Summary{}, false
	}
	if option.IsInner(o.target) {
		m.Target += "/*"
		for _, inner := range o.opened {
			s.outers[inner.Shape().ID] = m
		}
	}
	o.target = m.Target
	summary := Summary{Listed: m}
	summary.Sharing, summary.Why = s.condense(propose(one)[0], o, uses)
	return summary, true
}

// glance is observe with one read, for a map that is chosen unless nobody would choose it. It returns
// what the map's programs do with all their maps.
func (s summarizer) glance(ctx context.Context, o *observation) (uses []code.Use) {
	o.Description, o.err = s.kernel.Describe(o.target)
	if o.err != nil || o.Frozen || o.Globals {
		return nil
	}
	o.opened, o.err = o.open(s.kernel)
	if o.err != nil {
		return nil
	}
	o.shape = o.opened[0].Shape()
	o.samples, _ = newSamples(o.opened[0], "") // Only a types file can cause an error.
	o.samples.NoCounts = o.samples.NoCounts || option.IsInner(o.target)
	watched := watchedMap{samples: o.samples, kernel: o.opened}
	o.err = watched.read(ctx, s.view)
	uses, o.codeErr = s.kernel.Uses(ctx, o.idsInCode())
	o.codeErr = cmp.Or(o.codeErr, context.Cause(ctx))
	o.codeRead = o.codeErr == nil
	o.samples.SetUses(o.ownUses(uses))
	o.chosen = o.err == nil && !IsScratch(o.shape, o.samples.Uses)
	return uses
}

// condense reduces the proposal for a map to a verdict and its main reason.
func (s summarizer) condense(p Proposal, o *observation, uses []code.Use) (_ Sharing, why string) {
	switch {
	case o.err != nil && !p.Unshareable:
		return CannotTell, o.err.Error()
	case o.Globals && !o.Frozen:
		return WithOptions, "fields must say which global variables are each host's own"
	case !o.chosen || p.Unshareable:
		return NotShared, p.Why
	}
	// ProposeProfiles parses all profiles, which is too slow for each of hundreds of maps.
	knows := func(known profile.Profile) bool { _, err := option.Known(p.MapConfig, known); return err == nil }
	if slices.ContainsFunc(s.profiles, knows) {
		p = ProposeProfiles(s.kernel, []Proposal{p})[0]
	}
	if p.Profile != "" {
		return WithOptions, "profile " + p.Profile + " knows it"
	}
	if _, ofHost := o.samples.HostKey(nil); ofHost || (!p.Shared && !p.Unconfirmed) {
		return NotShared, p.Why
	}
	bare := newHold(o.samples, o.shape, option.Parsed{}, prove(o.samples, o.shape))
	switch {
	case len(bare.open) > 0:
		return WithOptions, "its programs " + bare.describe()
	case option.IsInner(o.target):
		return WithOptions, "it is a map of maps"
	case o.shape.IsPerCPU():
		return WithOptions, "it has a value for each CPU"
	case !p.Shared:
		return CannotTell, p.Why
	}
	suspects, _ := o.samples.Compare(nil)
	switch doubted := slices.Concat(p.Advice.Fields, suspects); {
	case len(doubted) > 0:
		return CannotTell, namesOf(doubted) + " may mean something else on another host"
	case p.MapOptions != option.MapOptions{}:
		return WithOptions, "its elements expire"
	case o.codeErr != nil:
		return CannotTell, o.codeErr.Error()
	}
	for _, gate := range Gates(s.usersOf(uses), uses) {
		if gate.List.ID == o.ID {
			return CannotTell, fmt.Sprintf("programs ask the Bloom filter %s first, which cannot be replicated", gate.Filter.Name)
		}
	}
	return AsItIs, ""
}

// usersOf returns the programs that use a map of some uses.
func (s summarizer) usersOf(uses []code.Use) []mapwatch.Program {
	used := make(map[uint32]bool)
	for _, u := range uses {
		used[u.Map] = true
	}
	return slices.DeleteFunc(slices.Clone(s.programs), func(p mapwatch.Program) bool {
		return !slices.ContainsFunc(p.Maps, func(m mapwatch.ProgramMap) bool { return used[m.ID] })
	})
}

// noteOuter corrects the Summary of an inner map, whose code names only the outer map.
func (s summarizer) noteOuter(inner *Summary) {
	outer, isInner := s.outers[inner.ID]
	if !isInner || len(inner.Programs) > 0 {
		return
	}
	inner.Programs = outer.Programs
	inner.Interfaces = outer.Interfaces
	if inner.Sharing == AsItIs {
		inner.Sharing = CannotTell
		inner.Why = "programs reach it through " + strings.TrimSuffix(outer.Target, "/*")
	}
}

func namesOf(fields []sample.Advised) string {
	var names []string
	for _, f := range fields {
		if !slices.Contains(names, f.Name) {
			names = append(names, f.Name)
		}
	}
	return phrase.Some(names)
}
