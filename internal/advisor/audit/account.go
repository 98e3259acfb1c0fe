package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// unshared is a map that the programs use and the agent does not replicate.
type unshared struct {
	mapwatch.ProgramMap
	pins []string
	uses []code.Use
	// carried has the bytes of the map's values that programs may copy into packets or keys.
	carried []code.Member

	local  bool // local is true if the configuration declares the map local.
	filled bool // filled is true if programs insert elements, which may then be sessions.
	// risky is true if programs insert elements, may allocate ports from the map, or ask it before a
	// replicated list. Declaring such a map local could break connections, so the declaration counts
	// only if the user marks it as confirmed.
	risky bool
	share string // share is the configuration line that replicates the map, or "" if that is impossible or unsafe.
	// complete is true if the code shows that the line share needs no further option.
	complete bool
	before   string // before is the step that the operator must take before the agent can open the map.
	needed   bool   // needed is true if there is evidence that connections need the other host's elements.
	// asked is the text of an open question about the map, or "". If the other host's copy of the
	// map shows that connections need the map, Compare replaces the question with that finding.
	asked   string
	numbers string // numbers names the bytes of a replicated map that programs use as a key into this map.
	selects bool   // selects is true if the map decides which of two replicated tables programs use.
}

// target returns the target by which the configuration would name the map.
func (m unshared) target() string {
	if len(m.pins) > 0 {
		return m.pins[0]
	}
	return "name:" + m.Name
}

// title returns the name of the map for messages.
func (m unshared) title() string {
	if len(m.pins) > 0 {
		return option.NameOf(m.pins[0])
	}
	return m.Name
}

// here returns a target that identifies the map uniquely on this host.
func (m unshared) here() string {
	if len(m.pins) > 0 {
		return m.pins[0]
	}
	return mapwatch.Target{ID: m.ID}.String()
}

func (m unshared) open(kernel mapwatch.Kernel) (mapwatch.Map, error) { return kernel.Open(m.here()) }

// hasElements reports whether the map's type has plain keys and values.
func (m unshared) hasElements() bool {
	return slices.Contains([]string{mapwatch.TypeHash, mapwatch.TypeLRUHash, mapwatch.TypeArray, mapwatch.TypeLPMTrie, mapwatch.TypeRHash,
		mapwatch.TypePerCPUHash, mapwatch.TypeLRUPerCPUHash, mapwatch.TypePerCPUArray}, m.Type)
}

// isOutputOrCode reports whether the map only carries output, like a ring buffer, or is part of the
// programs' code, like .rodata.
func (m unshared) isOutputOrCode() bool {
	isOutput := slices.Contains([]string{"ringbuf", "perf_event_array", "stack_trace", "prog_array", "insn_array"}, m.Type)
	hasConstants := strings.Contains(m.Name, ".rodata.") || strings.Contains(m.Name, ".kconfig")
	return isOutput || (m.Type == mapwatch.TypeArray && hasConstants)
}

// question returns a finding that asks the user whether the map needs replication. The parameter
// "first" is the opening advice of the remedy, which ends with the configuration line that declares
// the map local. If connections need the other host's elements, that line is never the first
// answer: it would silence the question, and a rehearsal could wrongly say yes.
func (m unshared) question(first, format string, args ...any) status.Finding {
	evidence := fmt.Sprintf(format, args...)
	f := status.Finding{Map: m.title(), Code: status.CodeUnsharedMap, Severity: finding.Suspect, Setting: localLine(m.target(), m.risky),
		Evidence: fmt.Sprintf("map %s (%s) %s", m.title(), m.target(), evidence)}
	switch {
	case m.share != "" && m.needed && m.before != "":
		first = m.before
	case m.share != "" && m.needed:
		first = m.shareStep(m.target())
		if m.complete {
			f.Answers = []string{m.share, f.Setting}
		}
	case m.numbers != "":
		first = fmt.Sprintf("%s selects its rows: make them equal on both hosts, or add the field 'number in %s by BYTES' there", m.numbers, m.target())
		if m.before != "" {
			first = fmt.Sprintf("%s selects its rows: make them equal on both hosts. To translate the numbers instead, %s", m.numbers, m.before)
		}
	case !m.needed:
		f.Answers = []string{f.Setting}
	}
	remedy := strings.TrimPrefix(first+"; if each host needs only its own elements, add", "; ")
	f.Cause = evidence + ": " + remedy
	f.Remedy = remedy + " '" + f.Setting + "'"
	return f
}

// shareStep says how to replicate a map that has the line share.
func (m unshared) shareStep(target string) string {
	if m.complete {
		return "add '" + m.share + "' to the maps"
	}
	return "add the item that 'mapgossip suggest " + target + "' prints to the maps"
}

// These remedies are offered first for maps that no single configuration line can replicate safely.
const (
	makeEqual = "if traffic depends on it, let your loader fill it alike on both hosts"
	suggest   = "if traffic depends on it, take its options from 'mapgossip suggest'"
)

// inspect returns the shape of a map or of its first inner map, and the line that replicates the
// map if that is safe.
//
// Replication is safe only for a table that has sessions or is empty here. Otherwise this host's
// settings or global variables would replace those of the active host. The agent's writes would
// also stop timers and mix the values of CPUs. The option deletes keeps a cleanup on this host from
// deleting the active host's elements.
//
// The line is complete only if programs insert the elements, and keep nothing in them that needs a
// field. In a list that people edit, the option deletes would undo their deletes.
func (s Setup) inspect(ctx context.Context, m unshared, inner []uint32, sessions bool) (shape mapwatch.Shape, share string, complete bool) {
	here := m.here()
	target := m.target()
	if len(inner) > 0 {
		here = mapwatch.Target{ID: inner[0]}.String()
		target += "/*"
	}
	table, err := s.Kernel.Open(here)
	if err != nil {
		return shape, "", false
	}
	defer table.Close()
	key, value := table.Layouts()
	shape = table.Shape()
	d, _ := s.Kernel.Describe(here)
	isUnsupportedInner := len(inner) > 0 && !option.CanBeInner(shape.Type)
	isUnshareable := d.Frozen || sample.HasHostKey(key) || isUnsupportedInner
	writesMayHarm := shape.IsArray() || shape.IsPerCPU() || sample.HasTimer(value)
	if isUnshareable || writesMayHarm {
		return shape, "", false
	}
	if !sessions && table.Scan(ctx, func(_, _ []byte, n int) error {
		if n > 0 {
			return io.EOF
		}
		return nil
	}) != nil {
		return shape, "", false
	}
	if len(m.pins) == 0 {
		target += ", name: " + m.Name
	}
	complete = sample.Inserts(m.uses) && len(advisor.Prove(table, "", m.uses)) == 0
	return shape, "{target: " + target + ", deletes: newest}", complete
}

// shareInner returns the remedy for an unreplicated map of maps. The line "share" is no answer by
// itself, because only the user knows whether the inner maps may become one.
func (s Setup) shareInner(m unshared) string {
	remedy := m.shareStep(m.target() + "/*")
	if !s.opensByID() {
		remedy += ", and restart the agents with CAP_SYS_ADMIN, which a map of maps needs"
	}
	return remedy + ". In that item, " + option.InnerChoice
}

func localLine(target string, confirmed bool) string {
	if confirmed {
		target += option.Confirmed
	}
	return "local: [" + target + "]"
}

// account adds a finding for each unreplicated map that may need replication, as far as this host
// alone can tell. Maps that are local, or need a comparison with another host, go to r.others. uses
// is nil if the code cannot be read.
func (r *Result) account(ctx context.Context, in reach, replicated, allocators []uint32, uses []code.Use) {
	s := r.setup
	pins := sync.OnceValue(s.pins) // The search opens every pin, and is needless until a program uses a map.
	known := slices.Concat(replicated, allocators)
	var profiles []profile.Profile
	for _, c := range s.Configs {
		if p, err := option.ProfileOf(c.MapOptions); err == nil {
			profiles = append(profiles, p)
		}
		for _, named := range c.Allocators {
			known = append(known, s.idsAt(named.Target)...)
		}
		for _, f := range c.FieldList {
			// A field of the kind Number holds the number of a row in a table, for example of
			// backends. The table needs no replication, because a rehearsal checks that this host
			// has each entry's row.
			if f.Kind == schema.Number {
				known = append(known, s.idsAt(f.In)...)
				r.askUntranslated(f, uses)
			}
		}
	}
	// Built-in profiles were written from the programs' source code. If all replicated maps have
	// one, an unreplicated map with sessions gets only a question, and does not count as harmful.
	profiled := !slices.ContainsFunc(s.Maps, func(m Map) bool { return !m.HasBuiltInProfile() })
	isOther := func(id uint32) bool { return !slices.Contains(known, id) }
	gates := advisor.Gates(in.programs, uses)
	for _, pm := range in.sorted() {
		m := unshared{ProgramMap: pm, pins: pins()[pm.ID], uses: sample.UsesOf(uses, pm.ID)}
		m.filled = m.hasElements() && !strings.HasSuffix(m.Type, "array") && sample.Inserts(m.uses)
		m.selects = slices.ContainsFunc(uses, func(u code.Use) bool { return u.Does == code.InTurn && u.From.Map == m.ID && !isOther(u.Map) })
		sessions := s.hasSessions(m, replicated)
		shape, share, complete := s.inspect(ctx, m, in.inner[m.ID], sessions)
		m.numbers, m.share, m.carried = s.numbersOf(m), share, s.carriedBytes(m, shape, uses)
		m.complete = complete
		m.before = s.pinFirst(m.ID, m.Name, m.target())
		if len(in.inner[m.ID]) > 0 && share != "" {
			m.before = s.shareInner(m)
		}
		allocates, free := advisor.SuspectAllocator(m.target(), m.Type, m.uses)
		takesFree := m.Type == mapwatch.TypeArray || mapwatch.IsFreeList(m.Type)
		if m.before != "" && allocates != "" && takesFree {
			free = "if the map allocates ports or addresses, it needs the option free. For that, " + m.before
		}
		gated := s.gated(m, gates)
		m.risky = m.filled || allocates != "" || len(gated) > 0
		isShareableState := share != "" && sample.Inserts(m.uses) && !sample.IsStatistics(m.title())
		m.needed = sessions || allocates != "" || isShareableState
		excluded := slices.ContainsFunc(m.pins, s.excludes)
		isListedLocal := excluded || s.Local.Has(m.Name, m.pins)
		isLocalByUser := s.Local.Confirms(m.Name, m.pins) || (isListedLocal && !m.risky)
		isLocalByProfile := slices.ContainsFunc(profiles, func(p profile.Profile) bool { return p.IsLocal(m.title()) })
		isOfScript := slices.ContainsFunc(s.Configs, func(c option.Parsed) bool { return advisor.IsOfScript(c, m.Name) })
		m.local = isLocalByUser || isLocalByProfile || isOfScript
		inner := in.inner[m.ID]
		hidesPrograms := m.Type == "prog_array" && in.hidden[m.ID] != nil
		switch {
		case !isOther(m.ID), len(inner) > 0 && !slices.ContainsFunc(inner, isOther):
		case hidesPrograms && !m.local && r.ReadCode:
			f := m.question("", "leads to programs that are not known: %v", in.hidden[m.ID])
			if errors.Is(in.hidden[m.ID], mapwatch.ErrPermission) { // An agent drops that privilege on purpose.
				f.Code = finding.CodeUnreadable
			}
			r.add(f)
		case m.isOutputOrCode(), !code.Affects(uses, m.ID), advisor.IsScratch(shape, m.uses):
		case m.local, m.selects:
			r.others = append(r.others, m)
		case len(gated) > 0:
			for _, f := range gated {
				r.add(f)
			}
		case m.risky && !m.filled:
			r.add(m.question(free, "is not replicated, and %s", allocates))
		case changesDecisions(m.uses):
			f := m.question(suggest, "is not replicated, but programs write to it and depend on its content")
			if !profiled && !excluded && sessions {
				f = m.question(suggest, "has state of the same programs, and is not replicated")
				f.Severity = finding.Harmful
			} else if !m.needed {
				m.asked = f.Evidence
				r.others = append(r.others, m)
			}
			r.add(f)
		case !m.hasElements():
			r.add(m.question(s.slotsRemedy(m), "refers to objects of this host, or has no keys, so it cannot be compared with that of another host"))
		default:
			r.others = append(r.others, m)
		}
	}
}

// numbersOf names the bytes of a replicated map that programs use as a key into m, or returns "".
func (s Setup) numbersOf(m unshared) string {
	table, err := m.open(s.Kernel)
	if err != nil {
		return ""
	}
	defer table.Close()
	for _, of := range s.Maps {
		if all := sample.Numberings(m.uses, of.ids[0], m.ID, table.Shape().KeyBytes); len(all) > 0 && !changesDecisions(m.uses) {
			return fmt.Sprintf("%s of map %s", all[0].Element, of.Name)
		}
	}
	return ""
}

// askUntranslated looks for row numbers that would reach other hosts untranslated. The given field
// declares that one struct member holds a row number of a table. Each further struct member that
// indexes the same table, and has no field, gets a question. Nothing else would reveal such a
// member, because that table is not compared between hosts.
func (r *Result) askUntranslated(number schema.Field, uses []code.Use) {
	table, err := r.setup.Kernel.Open(number.In)
	if err != nil { // The status of the map reports this error.
		return
	}
	defer table.Close()
	key, value, _ := option.HostTypes(option.MapConfig{}, table)
	at := schema.Field{Name: cmp.Or(number.At, "key"), Kind: schema.Same}
	row, _ := schema.Locate(at, key, value)
	for _, m := range r.setup.Maps {
		for _, n := range sample.Numberings(uses, m.ids[0], table.Shape().ID, key.Bytes) {
			settles := func(f schema.Field) bool {
				p, _ := m.sampler.Locate(f)
				return isAt(n.Element, f, p)
			}
			if isAt(n.Row, at, row) && !slices.ContainsFunc(m.FieldList, settles) {
				number.Name = n.Element.String()
				number.When = nil
				r.add(suspectBytes(m.Name, fmt.Sprintf("%s has this host's number of a row of %s, and no field", number.Name, number.In), sample.Answers(sample.Advised{Field: number})))
			}
		}
	}
}

// isAt reports whether the struct member m overlaps the field f, which is located at p.
func isAt(m code.Member, f schema.Field, p schema.Place) bool {
	return m.Key == strings.HasPrefix(f.Name, "key") && schema.Overlap(m.At, m.Bytes, p.At, p.Bytes)
}

// excludes reports whether a pattern in the configuration excludes a pin.
func (s Setup) excludes(pin string) bool {
	return slices.ContainsFunc(s.Configured, func(c option.Parsed) bool {
		if !option.IsPattern(c.MapConfig) || option.Excludes(c, pin) == "" {
			return false
		}
		pins, _ := s.Kernel.Match(c.Target)
		return slices.Contains(pins, pin)
	})
}

// isStatistic reports whether a use updates a counter or a timestamp that programs never read.
func isStatistic(u code.Use, uses []code.Use) bool {
	isCounterOrTimestamp := u.Does == code.Adds || u.Does == code.StoresClock
	readsIt := func(o code.Use) bool {
		return !o.Key && !o.Does.Writes() && schema.Overlap(u.At, u.Bytes, o.At, o.Bytes)
	}
	return !u.Key && isCounterOrTimestamp && !slices.ContainsFunc(uses, readsIt)
}

// changesDecisions reports whether programs write anything but statistics to a map. Such a map may
// need replication even if it is equal on both hosts at present, as two empty tables are.
func changesDecisions(uses []code.Use) bool {
	return slices.ContainsFunc(uses, func(u code.Use) bool { return code.Writes([]code.Use{u}, u.Map) && !isStatistic(u, uses) })
}

// Ask queries another member about the map with this pin or name. If both are empty, it asks which
// maps the member replicates.
type Ask func(ctx context.Context, pin, name string) (status.Survey, error)

// Compare returns the findings for a rehearsal with another member, and may read large maps on both
// hosts. A nil ask stands for a member that is gone.
func (r *Result) Compare(ctx context.Context, member string, ask Ask) (list status.Findings) {
	if len(r.Findings.OfCode(finding.CodeUnreadable)) > 0 { // The audit must be repeated with more privileges first.
		return r.Findings
	}
	var there status.Survey
	if ask == nil {
		ask = func(context.Context, string, string) (status.Survey, error) {
			return status.Survey{}, errors.New("it is not alive")
		}
	} else if s, err := ask(ctx, "", ""); err != nil {
		return append(slices.Clip(r.Findings), status.Finding{Member: member, Code: finding.CodeUnanswered, Severity: finding.Suspect, Evidence: fmt.Sprintf("%s does not say what its maps hold: %v", member, err)})
	} else {
		there = s
	}
	// The questions about bytes that may be host-specific rest on this host's values alone. They
	// are removed here, and weighAll raises them again with the values of both hosts.
	list = slices.DeleteFunc(slices.Clone(r.Findings), func(f status.Finding) bool { return f.Code == status.CodeMissingField && f.Cause != "" })
	there.Suspects = slices.DeleteFunc(there.Suspects, func(s status.Suspect) bool {
		return s.Evidence == unusedEvidence && slices.Contains(r.ofDaemons, s.Map) ||
			slices.ContainsFunc(list, func(f status.Finding) bool {
				return f.Map == s.Map && len(s.Settings) > 0 && slices.Equal(f.Answers, s.Settings)
			})
	})
	for _, m := range r.setup.Maps {
		list = append(list, r.setup.weighAll(ctx, m, member, there.Suspects, ask)...)
		for _, s := range there.Suspects {
			if s.Map == m.Name && len(s.Settings) == 0 {
				list = append(list, status.Finding{Map: s.Map, Member: member, Code: finding.CodeUnanswered, Severity: finding.Suspect, Evidence: "on " + member + ", map " + s.Map + " " + s.Evidence})
			}
		}
	}
	for _, m := range r.others {
		if f, found := r.compare(ctx, m, member, slices.Contains(there.Shared, m.target()), ask); found {
			f.Member = member
			list = append(slices.DeleteFunc(list, func(o status.Finding) bool { return o.Evidence == m.asked }), f)
		}
	}
	return list
}

// carriedBytes returns the bytes of a map's values that programs may copy into packets or keys. All
// bytes of a frozen array count, because the analysis replaces a frozen constant by its value and
// cannot trace where it goes.
func (s Setup) carriedBytes(m unshared, shape mapwatch.Shape, uses []code.Use) (carried []code.Member) {
	d, _ := s.Kernel.Describe(m.here()) // If this process may not describe the map, its name decides.
	if d.Frozen && shape.IsArray() || strings.HasSuffix(m.Name, ".rodata") {
		return []code.Member{{Bytes: shape.ValueBytes}}
	}
	for _, u := range uses {
		usesValue := u.Map == m.ID && !u.Key
		copiesValue := u.Does == code.Copies && u.From.Map == m.ID && !u.From.Key
		switch {
		case usesValue && (u.Does == code.Sends || u.Does == code.MakesKeys):
			carried = append(carried, u.Member)
		case copiesValue && u.Key:
			carried = append(carried, u.From)
		}
	}
	return carried
}

// compare returns a finding unless a map is equal on both hosts, or local on both.
func (r *Result) compare(ctx context.Context, m unshared, member string, sharedThere bool, ask Ask) (f status.Finding, found bool) {
	if sharedThere {
		f = m.question("", "is replicated on %s, and not here", member)
		f.Setting = ""
		f.Cause = ""
		f.Answers = nil
		f.Remedy = "give both hosts the same configuration"
		return f, true
	}
	if m.local && !m.selects {
		return f, false
	}
	// If programs may put bytes of the map into packets or keys, and the map cannot be replicated,
	// only a comparison can show that both hosts have the same bytes. So the map counts as needed
	// if it cannot be compared.
	m.needed = m.needed || len(m.carried) > 0 && m.share == ""
	here, means, err := r.setup.read(ctx, m)
	if err != nil {
		return m.question("", "is not replicated, and cannot be read: %v", err), m.asked == ""
	}
	pin := ""
	if len(m.pins) > 0 {
		pin = m.pins[0]
	}
	there, err := ask(ctx, pin, m.Name)
	if err != nil {
		return m.question("", "is not replicated, and cannot be compared with that of %s: %v", member, err), m.asked == ""
	}
	why := means.difference(here, there.Digest)
	m.needed = lacksMostOf(here, there.Digest) || why != "" && !r.ReadCode
	if inCarried := means.only(m.carried).difference(here, there.Digest); len(m.carried) > 0 && inCarried != "" {
		m.needed = true
		why = inCarried + ", and its values may go into packets or keys"
	}
	if !m.needed && m.asked != "" {
		return f, false
	}
	if why == "" && here.Elements == 0 && !r.ReadCode {
		return m.question("", "is not replicated, and is empty on both hosts; it is not known whether programs fill it"), true
	}
	remedy := makeEqual
	if m.asked != "" {
		remedy = suggest
	}
	f = m.question(remedy, "is not replicated, and differs from that of %s: %s", member, why)
	if m.selects {
		f.Severity = finding.Harmful
		f.Setting = ""
		f.Answers = nil
		f.Remedy = "it says which of two replicated tables programs use, so make it equal on all hosts"
	}
	return f, why != ""
}

// read returns the digest of a map, and the meaning of its bytes as inferred from the code, the
// types and the elements.
func (s Setup) read(ctx context.Context, of unshared) (status.Digest, meaning, error) {
	m, err := of.open(s.Kernel)
	if err != nil {
		return status.Digest{}, meaning{}, err
	}
	defer m.Close()
	means := meaning{valueBytes: m.Shape().ValueBytes, unread: make(map[int]bool), interfaces: make(map[int]bool)}
	for _, u := range of.uses {
		if isStatistic(u, of.uses) {
			for word := (u.At + wordBytes - 1) / wordBytes; (word+1)*wordBytes <= u.At+u.Bytes; word++ {
				means.unread[word] = true
			}
		}
	}
	sampler := advisor.NewSampler(m, of.ID, option.Parsed{}, s.view())
	sampler.Read(ctx, m)
	fields, _ := sampler.Compare(of.uses)
	for _, f := range fields {
		switch p, err := sampler.Locate(f.Field); {
		case f.Kind != schema.Interface:
		case err != nil || p.At%wordBytes != 0 || p.Bytes < wordBytes:
			means.unaligned = true
		case strings.HasPrefix(f.Name, "key"):
			means.inKeys = true
		default:
			means.interfaces[p.At/wordBytes] = true
		}
	}
	d, err := s.digest(ctx, m)
	return d, means, err
}
