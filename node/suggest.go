package node

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/schema"
)

// seen is a map of a program, and what happened in it while it was watched.
type seen struct {
	target string // for the configuration
	shape  mapwatch.Shape
	mapwatch.Description
	*schema.Watched
	types string                // the object file that the types are from; empty: the map
	has   func(key []byte) bool // at present
	err   error                 // why it was not watched
	pool  *schema.Pool          // what was seen of it if it is a queue, or may be a map of free ports; else nil
	ports portKeys              // that such a map had at first
	put   []code.Use            // what programs do with that queue
	slow  bool                  // it was read only a few times
	// unread: why it is not known what programs do with its elements
	unread error
}

// Proposal says what to do with a map.
type Proposal struct {
	MapConfig                   // if Shared, what the agent needs to know of it
	Shared    bool              // hosts should share it
	Why       string            // or why not
	Advice    schema.Advice     // behind Fields
	Because   map[string]string // why an option is set, by its name
	Later     time.Duration     // the option expire, once every host has the others; 0: none
	Questions []string          // what could not be told, and the observation that would answer it
}

const (
	usualRefresh = 15 * time.Second // a quarter of the shortest timeouts that are usual
	usualExpire  = 2 * time.Hour    // more than the longest ones
)

// propose finds out which maps of a program to share, and how. It is pure but for seen.has. Maps that
// others refer to come first.
func propose(seen []seen) []Proposal {
	all := make([]Proposal, len(seen))
	told := false
	for i := range seen {
		all[i] = seen[i].propose()
		if p := &all[i]; seen[i].unread != nil && len(p.Questions) > 0 && !told { // it is the same for all
			p.ask("what programs do with the maps would answer more, but: %v", seen[i].unread)
			told = true
		}
	}
	proposeRules(all, seen)
	names := make(map[string]bool)
	for i := range all { // a program can be loaded several times
		p := &all[i]
		for dir := path.Dir(p.Target); names[p.Name]; dir = path.Dir(dir) {
			if id, is := strings.CutPrefix(p.Target, "id:"); is {
				p.Name += "_" + id
			} else {
				p.Name = path.Base(dir) + "_" + p.Name
			}
		}
		names[p.Name] = true
	}
	free := proposeNext(all, seen)
	for i := range all {
		for j := range all {
			all[i].refer(&all[j], &seen[i], &seen[j])
		}
	}
	for i := range all {
		if p := &all[i]; p.Shared && p.Deletes == DeletesNewest && p.Keeps == "" && len(all) > 1 && seen[i].InPart() {
			p.ask("only its first %d elements were compared with other maps, which can miss what they refer to (keeps): run this again when it has fewer", schema.MostRead)
		}
	}
	for i := range all {
		for j := range all {
			// Traffic can show more than the code alone: a time, or that one is the start of a window.
			more := all[j].Advice.HasKind(schema.Count) || all[j].Advice.HasKind(schema.Time) && all[i].Fields == ""
			if all[j].Shared && (!all[i].Shared || more && seen[i].isEmpty()) {
				all[i].twin(&all[j], &seen[i], &seen[j], all)
			}
		}
	}
	for i := range all {
		all[i].countReferences(&seen[i], all, seen)
		if all[i].Timer != 0 && slices.ContainsFunc(all, func(p Proposal) bool { return option.KeepsMap(p.MapConfig, all[i].Name) }) {
			all[i].Timer = 0 // it would end elements that are in use because of others
			all[i].ask("its elements end by a bpf_timer, and those of another map keep them: after a failover they go by expire")
		}
	}
	proposeFree(all, seen, free)
	askTables(all, seen)
	askUnkept(all, seen)
	for i := range all {
		if p := &all[i]; p.Shared && p.Fields+p.Keeps+p.Free != "" { // else the agent refuses types
			p.Types = seen[i].types
		}
	}
	return inOrder(all)
}

// proposeRules finds maps of rules, such as port forwards: no program adds elements to them, though programs add the
// connections. Nothing ends a rule for want of packets, so a delete of one is meant, on whichever host it happens.
func proposeRules(all []Proposal, seen []seen) {
	programs := false
	var rules []*Proposal
	for i := range all {
		switch p := &all[i]; {
		case !p.Shared || len(seen[i].Uses) == 0:
		case seen[i].isFilled():
			programs = true
		case seen[i].Life(p.Advice).Born > 0:
			return // a daemon adds connections, and may add others to the quiet maps
		case p.Deletes == DeletesNewest:
			rules = append(rules, p)
		}
	}
	if !programs {
		return
	}
	for _, p := range rules {
		p.Deletes, p.Later, p.Questions = "", 0, slices.Clone(p.Advice.Doubts)
		p.Why = "rules: programs look them up, and add none"
		if p.Refresh > 0 {
			p.set("refresh", "how often the time of a rule's last packet is sent")
		}
		p.ask("no program adds elements to it, so they look like rules. If a daemon adds connections there, run this again while some begin")
	}
}

const togetherWhy = "elements of these maps refer to each other, so they arrive in this order"

// inOrder puts the maps that others refer to before those, and the maps that are not shared at the end. Maps that refer to
// each other are a group.
func inOrder(all []Proposal) (sorted []Proposal) {
	rest := slices.Clone(all)
	for len(rest) > 0 {
		next := slices.IndexFunc(rest, func(p Proposal) bool {
			return p.Shared && !slices.ContainsFunc(rest, func(o Proposal) bool { return o.Name != p.Name && option.KeepsMap(p.MapConfig, o.Name) })
		})
		if next < 0 { // they refer to each other, or are not shared
			next = max(0, slices.IndexFunc(rest, func(p Proposal) bool { return p.Shared }))
		}
		p := rest[next]
		rest = slices.Delete(rest, next, next+1)
		group := ""
		for i := range sorted {
			if o := &sorted[i]; option.KeepsMap(o.MapConfig, p.Name) || option.KeepsMap(p.MapConfig, o.Name) {
				was := cmp.Or(o.Group, o.Name)
				if o.Group == "" {
					o.set("group", togetherWhy)
				}
				group = cmp.Or(group, was)
				for j := range sorted {
					if sorted[j].Group == was || j == i {
						sorted[j].Group = group
					}
				}
			}
		}
		if p.Group = group; group != "" {
			p.set("group", togetherWhy)
		}
		sorted = append(sorted, p)
	}
	return sorted
}

func (p *Proposal) ask(format string, args ...any) {
	p.Questions = append(p.Questions, fmt.Sprintf(format, args...))
}

// set notes why an option has its value.
func (p *Proposal) set(option, why string) { p.Because[option] = why }

const ofEachCPU = "statistics or scratch space of each CPU"

// isFilled reports whether programs are known to add elements to the map.
func (s *seen) isFilled() bool {
	return slices.ContainsFunc(s.Uses, func(u code.Use) bool { return u.Does == code.Inserts })
}

// isScratch reports whether the type of the map says that it has no state.
func (s *seen) isScratch() bool { return s.shape.IsPerCPU() && s.shape.IsArray() }

// askTables warns of maps that are not shared, and in which programs look up what shared elements have, such as the number of a server.
func askTables(all []Proposal, maps []seen) {
	for i := range all {
		if all[i].Shared || maps[i].isScratch() || countsForPeople(all[i].Name) {
			continue
		}
		for _, u := range maps[i].uses() {
			from := slices.IndexFunc(maps, func(o seen) bool { return o.ID == u.From.Map })
			if u.Does == code.Copies && u.Key && u.Bytes == maps[i].shape.KeyBytes && !u.From.Key && from >= 0 && all[from].Shared {
				all[i].ask("elements of %s have its keys in %s. Give each key the same meaning on all hosts, or share this map, too: else connections get something else after a failover", all[from].Name, u.From)
				break
			}
		}
	}
}

// propose judges a map by itself.
func (s *seen) propose() Proposal {
	p := Proposal{MapConfig: MapConfig{Name: nameOf(s.target), Target: s.target}, Because: make(map[string]string)}
	if t, err := mapwatch.ParseTarget(strings.TrimSuffix(s.target, "/*")); err == nil && t.Path == "" {
		p.Name = cmp.Or(s.shape.Name, t.Name, "map")
	}
	switch {
	case s.Globals:
		p.Why = "the global variables of a program"
		return p
	case s.isScratch():
		p.Why = ofEachCPU
		return p
	case s.Frozen:
		p.Why = "settings that the loader has frozen"
		return p
	case s.err != nil:
		p.Why = "it could not be read"
		if _, why, is := strings.Cut(s.err.Error(), mapwatch.ErrType.Error()+": "); is {
			p.Why = why
		} else {
			p.ask("%v", s.err)
		}
		return p
	}
	p.Advice = s.Advise()
	life := s.Life(p.Advice)
	elements, changes := s.Len()
	moved := life.Born+life.Gone > 0
	windows := p.Advice.HasKind(schema.Count)
	isState := s.IsState() && !s.shape.IsArray()
	times := windows || p.Advice.HasKind(schema.Time)
	switch {
	case p.Advice.HostKeys:
		p.Why = "its keys have times of this host"
		return p
	case ofThisHost(s.Key.Layout) != "":
		p.Why = "its keys are of this host: " + ofThisHost(s.Key.Layout)
		return p
	case elements == 0 && !times && !isState && s.shape.IsArray() && s.shape.MaxEntries > longArray:
		p.Why = fmt.Sprintf("nothing was in its first %d elements", schema.MostWatched)
		p.ask("of so long an array, only the first %d elements are read, and nothing was in these: share it if your program keeps state further back", schema.MostWatched)
		return p
	case elements == 0 && !times && !isState:
		p.Why = "nothing was in it"
		p.ask("nothing was in it: run this again while your program uses it")
		return p
	case s.shape.IsPerCPU() && life.Counts && !times:
		p.Why = ofEachCPU
		return p
	case life.Counts && !times && (s.shape.IsArray() || namesStatistics(p.Name)):
		p.Why = "statistics"
		return p
	case !times && countsForPeople(p.Name):
		p.Why = "statistics, as its name says"
		if !s.shape.IsArray() {
			p.ask("its name says that it has statistics. If your program decides by them, share it")
		}
		return p
	case windows:
		p.Why = "limits: its counters begin again with each window"
	case times && elements == 0:
		p.Why = "state: programs keep times in it"
	case times:
		p.Why = "state: its elements have times"
	case moved:
		p.Why = "state: elements came or went"
	case isState:
		p.Why = "state: programs add elements to it, or change them"
	case changes > 0 && len(s.Uses) > 0:
		p.Why = "settings, as far as can be seen: programs only count in it"
		p.ask("programs only count in its elements, so these look like settings. If they are connections, bans or bindings of a daemon, run this again while some begin")
		return p
	case changes == 0:
		p.Why = "settings, as far as can be seen: nothing changed"
		p.ask("nothing changed, so it looks like settings. If it has connections, bans or bindings, run this again while some begin")
		return p
	case s.shape.IsArray():
		p.Why = "a few numbers that change in place"
		p.ask("its numbers change in place. If one says which port or address is free next, share the map, or connections of two hosts get the same one")
		return p
	case life.Counts:
		p.Why = "clients or connections, with counters"
		p.ask("it has nothing but counters: leave it out if they are statistics")
	default:
		p.Why = "state: elements change"
	}
	p.Shared = true
	if strings.HasPrefix(s.target, "id:") {
		p.ask("%s leads to it until this host boots: pin it, and name the pin", s.target)
	}
	p.Questions = append(p.Questions, p.Advice.Doubts...)
	if s.slow {
		p.ask("it is large, so it was read only a few times, and fields may be missing: run this again for longer (--for 2m)")
	}
	switch {
	case changes > 0 || moved:
	case life.Refreshed:
		p.ask("nothing changed, so what its elements refer to (keeps) is not known: run this again under traffic, or for longer")
	default:
		p.ask("nothing changed, so deletes, refresh and counters are not known: run this again under traffic, or for longer")
	}
	if life.Changed > 0 && len(p.Advice.Fields) == 0 {
		p.ask(noFields)
	}
	p.takeFields()
	p.options(s, life)
	return p
}

const noFields = "its elements change, and no byte was seen to be a time or a counter. If there is one, run this again for longer"

// ofThisHost returns the member of a key that names a socket, a process or the like, or "".
func ofThisHost(l layout.Layout) string {
	for _, f := range l.Fields {
		for word := range strings.SplitSeq(strings.ToLower(f.Name), "_") {
			if slices.Contains([]string{"cookie", "pid", "tgid", "tid", "cgroup", "cgid", "netns", "inode", "ino", "sk", "sock", "cpu", "fd"}, word) {
				return f.Name
			}
		}
		if name := ofThisHost(f.Layout); name != "" {
			return name
		}
	}
	return ""
}

func (p *Proposal) takeFields() {
	var lines []string
	for _, f := range p.Advice.Fields {
		lines = append(lines, f.Name+": "+f.String())
	}
	p.Fields = strings.Join(lines, "\n")
}

// options sets what follows from how elements are used and end.
func (p *Proposal) options(s *seen, life schema.Life) {
	switch p.PerCPU = PerCPUFor(s.Watched, p.Advice); p.PerCPU {
	case PerCPUSame:
		p.set("percpu", "all CPUs had the same value, so all get it")
	case PerCPUSum:
		p.set("percpu", "each CPU counts a part")
	case PerCPUAny:
		p.set("percpu", "CPUs have different values, and the one that changed last is right for all")
		p.ask("it is a per-CPU map. If your program adds up what its CPUs have, make these bytes count, and write percpu: sum")
	}
	timer := hasTimer(s.Value.Layout)
	if s.shape.IsArray() {
		if p.Advice.HasKind(schema.Time) && (life.Used > 0 || life.Refreshed) {
			p.Refresh = usualRefresh
			p.set("refresh", "packets change its times, so these are sent only now and then")
		}
		return
	}
	if life.Used == 0 && !life.Refreshed && !timer {
		if len(s.Uses) == 0 && p.Advice.HasKind(schema.Time) && !p.Advice.HasKind(schema.Count) {
			p.ask("no packet was seen to set its times anew, so deletes, refresh and keeps are not known. If packets do, another host can delete what is in use: run this as root, to read the programs, or for longer")
		}
		return
	}
	if !timer && !p.Advice.HasKind(schema.Time) && !p.Advice.HasKind(schema.Count) && !s.isFilled() { // only counters show the packets
		if len(s.Uses) > 0 {
			p.ask("a daemon adds its elements, and programs only count in them, so they look like bans or rules: a delete on any host ends them. If the daemon ends those whose counters stand still, add 'deletes: newest' and refresh (docs/idle-entries.md)")
			return
		}
		p.ask("only counters show that its elements are in use. If they are bans that a daemon ends while packets come, leave deletes and refresh out, or they never end")
	}
	p.Deletes = DeletesNewest
	p.set("deletes", "packets use its elements, so only the host that has these ends them")
	if slices.ContainsFunc(p.Advice.Fields, func(f schema.Advised) bool { return f.Kind != schema.Interface }) { // else only the timer shows a use
		p.Refresh = usualRefresh
		p.set("refresh", "at most a quarter of your program's shortest timeout")
		if life.Timeout > 0 {
			p.Refresh = min(usualRefresh, max(option.MinRefresh, (life.Timeout/4).Truncate(time.Second)))
		}
	}
	longest := max(usualExpire, (2 * life.Idle).Truncate(time.Hour))
	switch {
	case timer:
		p.Timer = longest
		p.set("timer", "its values have a bpf_timer: write your program's longest idle time")
		p.ask("timer is a guess. Once a connection has moved, its timer only deletes the element, and the rest goes by expire. If your program's timer does not end the element, but sets a counter back, leave the map out")
		longest *= 2
	case life.Timeout == 0:
		p.ask("no element ended for want of packets: run this again with a --for above the idle timeout of your program, which decides about refresh and expire")
	}
	p.Later = longest
}

// PerCPUFor returns the option percpu for a map that was watched and gets the fields of a, or "" if it is no
// per-CPU map.
func PerCPUFor(w *schema.Watched, a schema.Advice) PerCPU {
	switch {
	case w.CPUs == 0:
		return ""
	case a.HasKind(schema.Count):
		return PerCPUSum
	case w.SameOnAllCPUs(a) && !slices.ContainsFunc(w.Uses, func(u code.Use) bool { return u.Does == code.Inserts }): // for their own CPU only
		return PerCPUSame
	}
	return PerCPUAny
}

// setField adds a field, in place of those that have some of its bytes.
func (p *Proposal) setField(s *seen, f schema.Advised) {
	p.Advice.Fields = append(slices.DeleteFunc(slices.Clone(p.Advice.Fields), func(o schema.Advised) bool {
		_, err := schema.Compile([]schema.Field{o.Field, f.Field}, s.Key, s.Value)
		return err != nil
	}), f)
	p.Questions = slices.DeleteFunc(p.Questions, func(q string) bool { return q == noFields })
	p.takeFields()
}

// twin gives a map that was quiet the options of one that differs in the version of IP only, or has values of the same struct.
func (p *Proposal) twin(of *Proposal, s, other *seen, all []Proposal) {
	if s.Watched == nil || s.Globals || p.Name == of.Name || s.shape.Type != other.shape.Type || p.Advice.HostKeys {
		return
	}
	byVersion := neutral(p.Name) == neutral(of.Name)
	if !byVersion && !s.isEmptyLike(other) {
		return
	}
	fields, err := schema.ParseFields(of.Fields)
	if err == nil {
		_, err = schema.Compile(fields, s.Key, s.Value)
	}
	if err != nil || !s.Value.Layout.Known() && s.Value.Bytes != other.Value.Bytes {
		p.ask("it looks like the twin of %s, such as for another version of IP: run this again with such traffic", of.Name)
		return
	}
	p.MapOptions, p.Because, p.Later = of.MapOptions, of.Because, of.Later
	p.Advice = schema.Advice{Fields: slices.Clone(of.Advice.Fields)}
	for i := range p.Advice.Fields {
		p.Advice.Fields[i].Sure, p.Advice.Fields[i].Reason = false, "as in "+of.Name
	}
	p.Shared, p.Why, p.Questions = true, "state, as in "+of.Name, nil
	p.Keeps, p.Free = "", ""
	if of.Keeps == "" {
		return
	}
	for line := range strings.SplitSeq(of.Keeps, "\n") {
		name, key, _ := strings.Cut(line, "=")
		at := slices.IndexFunc(all, func(o Proposal) bool { return o.Name != name && neutral(o.Name) == neutral(name) })
		if _, err := schema.CompileReference(key, s.Key, s.Value); err == nil && byVersion && at >= 0 && s.Key.Layout.Known() {
			p.Keeps = strings.TrimPrefix(p.Keeps+"\n"+all[at].Name+"="+key, "\n")
		}
	}
	if strings.Count(p.Keeps, "=") < strings.Count(of.Keeps, "=") {
		p.ask("it has the options of %s, but which elements of other maps its own refer to (keeps) is not known: run this again with such traffic", of.Name)
	}
}

// isEmpty reports whether a map was read, and nothing was in it.
func (s *seen) isEmpty() bool {
	elements, _ := s.Len()
	return elements == 0 && s.err == nil
}

// isEmptyLike reports whether nothing was in a map, and its values are of the same named struct as those of another one.
func (s *seen) isEmptyLike(other *seen) bool {
	l := s.Value.Layout
	return s.isEmpty() && ofThisHost(s.Key.Layout) == "" && !s.shape.IsArray() &&
		l.Kind == layout.Struct && l.Type != "" && l.Type != "struct" && l.Type == other.Value.Layout.Type
}

// neutral returns a name without the version of IP.
func neutral(name string) string {
	return strings.NewReplacer("_v4", "", "_v6", "", "4", "", "6", "").Replace(name)
}

// namesStatistics reports whether the name of a map says that it counts for people only.
func namesStatistics(name string) bool {
	name = strings.ToLower(name)
	return slices.ContainsFunc([]string{"stat", "metric", "debug", "trace", "histogram"}, func(part string) bool { return strings.Contains(name, part) })
}

// countsForPeople reports whether a word in the name of a map says so: those of namesStatistics are in other names, too.
func countsForPeople(name string) bool {
	return slices.ContainsFunc(strings.FieldsFunc(strings.ToLower(name), func(r rune) bool { return r < 'a' || r > 'z' }), func(word string) bool {
		return slices.Contains([]string{"stats", "statistics", "metrics"}, word)
	})
}

// hasTimer reports whether values of this type have a bpf_timer.
func hasTimer(l layout.Layout) bool {
	return l.Type == "struct bpf_timer" ||
		slices.ContainsFunc(l.Fields, func(f layout.Field) bool { return hasTimer(f.Layout) })
}
