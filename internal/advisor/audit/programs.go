package audit

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// unusedMaps returns the replicated maps that no program uses. It returns none if that cannot be told.
func (s Setup) unusedMaps(programs []mapwatch.Program, pins map[uint32]string) (list finding.List) {
	used, names := make(map[uint32]bool), make(map[string]bool) // kernel maps that programs use
	dirs := make(map[string]bool)                               // with the pin of a replicated map that programs use
	var outer []uint32
	for _, p := range programs {
		for _, m := range p.Maps {
			used[m.ID], names[m.Name] = true, true
			if pin := pins[m.ID]; path.IsAbs(pin) {
				dirs[path.Dir(pin)] = true
			}
			if strings.HasSuffix(m.Type, "_of_maps") {
				outer = append(outer, m.ID)
			}
		}
	}
	isUsed := func(m Map) bool {
		// A daemon keeps its own state in a map beside those of its programs. The programs use no map of that
		// name, so no other map has taken its place. And it has no options for connections.
		//
		// HAZARD: a program that is not loaded can have a map of its own there. Its entries then count as going on.
		ofDaemon := dirs[path.Dir(m.Target)] && !names[m.shape.Name] && !s.Configs.IsLinked(&m.Parsed) && !m.HasFields() && m.Deletes != option.DeletesNewest
		return ofDaemon || option.HasInner(m.MapConfig) || slices.ContainsFunc(m.ids, func(id uint32) bool { return used[id] })
	}
	unused := slices.DeleteFunc(slices.Clone(s.Maps), isUsed)
	for i := 0; i < len(outer) && len(unused) > 0; i++ { // programs also use the maps in their outer maps
		inner, err := s.Kernel.Inner(fmt.Sprintf("id:%d/*", outer[i]))
		if err != nil {
			return nil
		}
		for _, id := range idsOf(inner) {
			used[id] = true
		}
		unused = slices.DeleteFunc(unused, isUsed)
	}
	for _, m := range unused {
		list = append(list, finding.Finding{Map: m.Name, Kind: finding.UnusedMap, Evidence: "no program uses map " + m.Name, Remedy: "load yours"})
	}
	return list
}

// idsOf returns the IDs in the result of mapwatch.Kernel.Inner.
func idsOf(inner []string) (ids []uint32) {
	for _, text := range inner {
		if t, err := mapwatch.ParseTarget(text); err == nil {
			ids = append(ids, t.ID)
		}
	}
	return ids
}

// unsharedMaps returns the maps that are not replicated, and in which the programs of the replicated maps keep state.
func (s Setup) unsharedMaps(ctx context.Context, replicated []uint32, uses []code.Use) (list finding.List) {
	known := slices.Clone(replicated)
	for _, pin := range s.LeftOut {
		known = append(known, s.idsAt(pin)...)
	}
	var related []uint32
	for _, u := range uses {
		related = append(related, u.Map)
	}
	related = slices.Compact(related)
	all, err := s.Kernel.Uses(ctx, related) // the program for replies may use none of the replicated maps
	if err != nil {
		all = uses
	}
	for _, id := range related {
		if slices.Contains(known, id) {
			continue
		}
		known = append(known, id)
		if f, found := s.stateIn(id, replicated, sample.UsesOf(all, id)); found {
			list = append(list, f)
		}
	}
	return list
}

// stateIn returns a finding if a kernel map has state: programs add elements and read them, and they refresh them,
// have a timer in them, or fill them from replicated maps. If the map has a pin, the setting is a value of --map
// that leaves the map out on purpose.
func (s Setup) stateIn(id uint32, replicated []uint32, uses []code.Use) (f finding.Finding, found bool) {
	if !sample.Inserts(uses) || !slices.ContainsFunc(uses, func(u code.Use) bool { return u.Does == code.Reads && !u.Key }) {
		return f, false
	}
	m, err := s.Kernel.Open(fmt.Sprintf("id:%d", id))
	if err != nil {
		return f, false
	}
	defer m.Close()
	shape := m.Shape()
	key, value := m.Layouts()
	refreshed := slices.ContainsFunc(uses, func(u code.Use) bool { return u.Does == code.StoresClock && u.InPlace })
	filled := slices.ContainsFunc(uses, func(u code.Use) bool { return u.Does == code.Copies && slices.Contains(replicated, u.From.Map) })
	if shape.Name == "" || shape.IsArray() || sample.IsStatistics(shape.Name) || !refreshed && !filled && !sample.HasTimer(value) {
		return f, false
	}
	target := s.targetOf(id, shape.Name)
	f = finding.Finding{Map: shape.Name, Kind: finding.UnsharedMap, Remedy: "'mapgossip suggest' says why",
		Evidence: fmt.Sprintf("map %s (%s) has state of the same programs, and is not replicated", shape.Name, target)}
	if path.IsAbs(target) {
		f.Setting = target + "*,exclude=*"
	}
	switch expires := sample.Does(uses, code.DeletesByTimer); { // suggest or the manual leaves out all but the last
	case !slices.ContainsFunc(s.Maps, func(m Map) bool { return m.Profile == "" }): // a profile was written from the source
	case advisor.HostLocalMember(key) != "":
	case sample.IsStatistics(option.NameOf(target)): // the kernel cuts names after 15 bytes
	case shape.IsPerCPU() && sample.Does(uses, code.Adds) && !refreshed && !expires: // counters
	case !refreshed && !filled && !expires: // limits that a timer resets
	default:
		f.Severity = finding.Harmful
	}
	return f, true
}

// unnamedAllocators returns the queues and port counters from which programs allocate for elements of the
// replicated maps, and that the option free of no map names.
func (s Setup) unnamedAllocators(programs []mapwatch.Program, pins map[uint32]string, uses []code.Use) (list finding.List) {
	sources := make(map[uint32]code.Use) // only the code shows what a queue is for
	for _, u := range uses {
		_, replicated := pins[u.Map]
		switch {
		case u.Does == code.Copies && replicated && sources[u.From.Map].Does <= code.Copies:
			sources[u.From.Map] = u
		case u.Does == code.GoesRound && !replicated && u.First >= sample.LowestPort,
			u.Does == code.GoesBetween: // also if it is replicated: daemons write their subscribers anew
			sources[u.Map] = u
		}
	}
	for _, c := range s.Configs {
		for _, named := range c.Allocators {
			d, _ := s.Kernel.Describe(named.Target)
			delete(sources, d.ID)
		}
	}
	for _, p := range programs {
		for _, m := range p.Maps {
			u, isSource := sources[m.ID]
			counter := m.Type == mapwatch.TypeArray && u.Does == code.GoesRound || u.Does == code.GoesBetween
			if !isSource || !counter && !mapwatch.IsFreeList(m.Type) {
				continue
			}
			delete(sources, m.ID)
			if target := s.targetOf(m.ID, m.Name); counter || s.hasNext(target) {
				list = append(list, allocatorFinding(p.Name, target, u))
			}
		}
	}
	return list
}

// allocatorFinding has the option free for an allocator as its setting, with a placeholder for the port.
func allocatorFinding(program, target string, u code.Use) finding.Finding {
	does, setting := "counts ports up in "+target, "free: "+target+"=PORT"
	switch u.Does {
	case code.Copies:
		does = "takes from the queue " + target + " what is free"
	case code.GoesRound:
		setting += fmt.Sprintf(" from %d to %d at %s", u.First, u.Last, u.Member)
	case code.GoesBetween:
		setting += fmt.Sprintf(" from %s to %s at %s of KEY", u.From, u.To, u.Member)
	}
	return finding.Finding{Kind: finding.UnnamedAllocator, Severity: finding.Harmful, Setting: setting,
		Evidence: fmt.Sprintf("new connections may get ports in use: program %s %s", program, does), Remedy: "'mapgossip suggest' proposes that"}
}

// targetOf returns a target for a kernel map: its pin, if that is beside the pin of a replicated map.
func (s Setup) targetOf(id uint32, name string) string {
	for _, c := range s.Configs {
		t, err := mapwatch.ParseTarget(c.Target)
		if err != nil || t.Path == "" {
			continue
		}
		pins, _ := s.Kernel.Match(path.Dir(t.Path) + "/*")
		for _, pin := range pins {
			if d, err := s.Kernel.Describe(pin); err == nil && d.ID == id {
				return pin
			}
		}
	}
	return mapwatch.Target{Name: name}.String()
}

// hasNext reports whether a queue has an element. A queue of events is mostly empty.
func (s Setup) hasNext(target string) bool {
	list, err := s.Kernel.FreeList(target)
	if err != nil {
		return false
	}
	defer list.Close()
	_, err = list.Next()
	return err == nil
}
