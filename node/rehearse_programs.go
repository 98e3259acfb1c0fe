package node

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/advisor"
	"github.com/mapgossip/mapgossip/internal/advisor/sample"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
)

// programs is what a rehearsal needs to know of the programs on this host.
type programs struct {
	err     error           // why it is not known which there are
	used    map[uint32]bool // kernel maps that programs use
	others  bool            // they may use more, see addInner
	unnamed []allocator
	names   map[string]bool // of the kernel maps that programs use
	folders map[string]bool // with the pin of a replicated map that programs use
}

// allocator is a queue or a number from which a program takes free ports or the like, and that no map names in Free.
type allocator struct {
	program, target string
	round           code.Use // of a number
}

// String says what the program does.
func (a allocator) String() string {
	if a.round.Does != code.Copies {
		return fmt.Sprintf("program %s counts ports up in %s", a.program, a.target)
	}
	return fmt.Sprintf("program %s takes from the queue %s what is free", a.program, a.target)
}

// option returns the option free for it, with a placeholder for the port.
func (a allocator) option() string {
	switch u := a.round; u.Does {
	case code.GoesRound:
		return fmt.Sprintf("free: %s=PORT from %d to %d at %s", a.target, u.First, u.Last, u.Member)
	case code.GoesBetween:
		return fmt.Sprintf("free: %s=PORT from %s to %s at %s of KEY", a.target, u.From, u.To, u.Member)
	}
	return fmt.Sprintf("free: %s=PORT", a.target)
}

// obstacle returns the text of an Obstacle.
func (a allocator) obstacle() string {
	return fmt.Sprintf("new connections may get ports in use: %s. Add %s to the map that has an element for each port (docs/free-ports.md)", a, a.option())
}

// AddUnnamedFree adds to an agent's rehearsals the lists and numbers of free ports that only the code of programs shows. An agent
// gives up the privilege to read that, and the caller may have it. configured and bound are the agent's maps. If the kernel
// has others, it is not the agent's, and nothing is added. AddUnnamedFree reports whether it has added anything.
func AddUnnamedFree(ctx context.Context, kernel mapwatch.Kernel, configured []MapConfig, bound []MapStatus, to []Rehearsal) (added bool) {
	targets := slices.Clone(configured)
	for _, m := range bound {
		if d, err := kernel.Describe(m.Target); err == nil && d.ID == m.ID {
			targets = append(targets, MapConfig{Name: m.Name, Target: m.Target})
		} else if m.Bound && !strings.HasSuffix(m.Target, "*") {
			return false
		}
	}
	here := programReader{kernel, slog.New(slog.DiscardHandler)}
	for _, a := range here.read(ctx, targets).unnamed {
		for i := range to {
			if o := (Obstacle{Kind: ObstacleFree, Text: a.obstacle()}); !slices.Contains(to[i].Obstacles, o) {
				to[i].Obstacles, to[i].OK, added = append(to[i].Obstacles, o), false, true
			}
		}
	}
	return added
}

// programReader reads what the loaded programs do with maps. It does not need the owner.
type programReader struct {
	kernel mapwatch.Kernel
	log    *slog.Logger
}

func (r programReader) read(ctx context.Context, targets []MapConfig) (p programs) {
	loaded, err := r.kernel.Programs()
	if err != nil {
		return programs{err: err}
	}
	shared, named := make(map[uint32]bool), make(map[uint32]bool)
	pins := make(map[uint32]string)
	for _, c := range targets {
		if d, err := r.kernel.Describe(c.Target); err == nil {
			shared[d.ID], pins[d.ID] = true, c.Target
		}
		lists, _ := option.ParseFree(c.Free)
		for _, free := range lists {
			d, _ := r.kernel.Describe(free.Target)
			named[d.ID] = true
		}
	}
	sources := r.takenFrom(ctx, shared)
	p.used, p.names, p.folders = make(map[uint32]bool), make(map[string]bool), make(map[string]bool)
	for _, program := range loaded {
		for _, m := range program.Maps {
			p.used[m.ID], p.names[m.Name] = true, true
			if pin := pins[m.ID]; path.IsAbs(pin) {
				p.folders[path.Dir(pin)] = true
			}
			u, is := sources[m.ID]
			number := m.Type == mapwatch.TypeArray && u.Does == code.GoesRound || u.Does == code.GoesBetween
			if !is || named[m.ID] || !number && !mapwatch.IsFreeList(m.Type) {
				continue
			}
			delete(sources, m.ID)
			if target := r.pinOf(m, targets); number || r.hasNext(target) {
				p.unnamed = append(p.unnamed, allocator{program.Name, target, u})
			}
		}
	}
	if slices.ContainsFunc(slices.Collect(maps.Keys(shared)), func(id uint32) bool { return !p.used[id] }) {
		r.addInner(&p, loaded)
	}
	return p
}

// takenFrom returns other maps out of which programs take something for elements of these, or in which they count ports
// up. That is known from their code. If that cannot be read, there are none: a queue can have anything in it.
func (r programReader) takenFrom(ctx context.Context, shared map[uint32]bool) map[uint32]code.Use {
	uses, err := r.kernel.Uses(ctx, slices.Collect(maps.Keys(shared)))
	if err != nil {
		r.log.Debug("a rehearsal does not know what programs take out of queues", "error", err)
	}
	from := make(map[uint32]code.Use)
	for _, u := range uses {
		switch {
		case u.Does == code.Copies && shared[u.Map] && from[u.From.Map].Does <= code.Copies:
			from[u.From.Map] = u
		case u.Does == code.GoesRound && !shared[u.Map] && u.First >= sample.LowestPort,
			u.Does == code.GoesBetween: // also if it is replicated: daemons write their subscribers anew
			from[u.Map] = u
		}
	}
	return from
}

// unsaidTimes returns the members of each map that programs compare with the clock, and that have no field. A host without traffic sees
// them only in the code. If that cannot be read, there are none.
func (n *Node) unsaidTimes(ctx context.Context) (map[string]string, error) {
	samplers, unsaid := make(map[string]*advisor.Sampler), make(map[string]string)
	var ids []uint32
	if err := n.call(ctx, func() {
		for b := range n.withKernel() {
			if b.Profile == "" {
				samplers[b.Name] = n.sampling.newSampler(b)
				ids = append(ids, samplers[b.Name].ID)
			}
		}
	}); err != nil {
		return nil, err
	}
	uses, _ := n.kernel.Uses(ctx, ids) // takenFrom logs why not
	for name, s := range samplers {
		own := sample.UsesOf(uses, s.ID)
		if len(own) == 0 {
			continue
		}
		lacks, _ := s.Compare(own)
		unsaid[name] = advisor.FieldsText(slices.DeleteFunc(lacks, func(f sample.Advised) bool {
			return !slices.ContainsFunc(own, func(u code.Use) bool {
				return u.Does == code.ComparesClock && u.Member.String() == cmp.Or(f.Bytes, f.Name)
			})
		}))
	}
	return unsaid, nil
}

// addInner adds the maps in the outer maps that programs use.
func (r programReader) addInner(p *programs, loaded []mapwatch.Program) {
	for _, program := range loaded {
		for _, m := range program.Maps {
			if !strings.HasSuffix(m.Type, "_of_maps") {
				continue
			}
			inner, err := r.kernel.Inner(fmt.Sprintf("id:%d/*", m.ID))
			p.others = p.others || err != nil
			for _, target := range inner {
				if t, err := mapwatch.ParseTarget(target); err == nil {
					p.used[t.ID] = true
				}
			}
		}
	}
}

// pinOf returns a target for a map: its pin, if that is beside those of the others.
func (r programReader) pinOf(m mapwatch.ProgramMap, others []MapConfig) string {
	for _, c := range others {
		t, err := mapwatch.ParseTarget(c.Target)
		if err != nil || t.Path == "" {
			continue
		}
		pins, _ := r.kernel.Match(path.Dir(t.Path) + "/*")
		for _, pin := range pins {
			if d, err := r.kernel.Describe(pin); err == nil && d.ID == m.ID {
				return pin
			}
		}
	}
	return mapwatch.Target{Name: m.Name}.String()
}

// hasNext reports whether there is something in a queue. One with events is mostly empty.
func (r programReader) hasNext(target string) bool {
	list, err := r.kernel.FreeList(target)
	if err != nil {
		return false
	}
	defer list.Close()
	_, err = list.Next()
	return err == nil
}

// use reports whether a program uses one of the kernel maps of b. If that cannot be told, it returns true.
func (p *programs) use(b *binding) bool {
	if p.err != nil || p.others || option.HasInner(b.MapConfig) { // programs use the outer map
		return true
	}
	return slices.ContainsFunc(b.kernel.ids(), func(id uint32) bool { return p.used[id] })
}

// isOfDaemon reports whether a map that no program uses is one in which their daemon keeps its own books. Programs use a map
// beside it and none of its name, so they are loaded, and not with another map in its place. It is no part of a connection.
//
// HAZARD: a program that is not loaded can have a map of its own there. Its entries then count as going on.
func (p *programs) isOfDaemon(b *binding, all []MapConfig) bool {
	return p.folders[path.Dir(b.Target)] && !p.names[b.shape.Name] && b.Keeps == "" && !option.KeptIn(b.MapConfig, all) && b.Fields == "" && b.Deletes != DeletesNewest
}
