package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/layout"
	"github.com/mapgossip/mapgossip/node/schema"
)

// study finds out which Fields a map needs, from its first elements as several scans read them.
// Only one goroutine at a time may use it.
type study struct {
	schema.Watched
	view  *hostView
	scans int    // that found enough elements
	needs string // the fields that the map seems to need; empty: none

	id     uint32
	fields string                                    // of an agent's map: those that it has
	uses   func(context.Context) ([]code.Use, error) // what programs do with it
}

func newStudy(shape mapwatch.Shape, key, value layout.Layout, view *hostView) *study {
	if !hasPlainKeys(shape) {
		key = layout.Layout{Kind: layout.Bytes, Bytes: shape.KeyBytes}
	}
	return &study{view: view, Watched: schema.Watched{CPUs: shape.CPUs, NoCounts: shape.Type == mapwatch.TypeLPMTrie,
		Key: schema.Type{Bytes: shape.KeyBytes, Layout: key}, Value: schema.Type{Bytes: shape.ValueBytes, Layout: value}}}
}

// add takes n elements that were read since a while ago.
func (s *study) add(keys, values []byte, n int, ago time.Duration) error {
	if err := s.view.begin(false); err != nil {
		return err
	}
	s.view.readInterfaces()
	s.view.takeMoved()
	f, err := s.view.read(false)
	if err != nil {
		return err
	}
	s.Add(keys, values, n, f.Monotonic-ago, f.Monotonic, s.view.host.Load())
	return nil
}

// Study reads a map of this host again and again, until some time has passed or ctx ends. What comes
// back can tell which Fields the map needs. types is as MapOptions.Types. Study writes nothing.
func Study(ctx context.Context, kernel mapwatch.Kernel, target, types string, duration time.Duration) (mapwatch.Shape, *schema.Watched, error) {
	m, err := kernel.Open(target)
	if err != nil {
		return mapwatch.Shape{}, nil, err
	}
	defer m.Close()
	shape := m.Shape()
	key, value := m.Layouts()
	if types != "" {
		if key, value, err = option.FileTypes(types, shape); err != nil {
			return shape, nil, err
		}
	}
	w := watcher{view: studyView()}
	s := w.add(newStudy(shape, key, value, w.view), m)
	if err := w.run(ctx, duration); err != nil || s.err != nil {
		return shape, nil, cmp.Or(err, s.err)
	}
	return shape, &s.Watched, nil
}

// Suggest watches the maps of a program, as Study does one, and says which of them hosts should share, and
// how. A target can be a directory with pins (/sys/fs/bpf/nat/) or a pattern.
func Suggest(ctx context.Context, kernel mapwatch.Kernel, targets []string, types string, duration time.Duration) ([]Proposal, error) {
	found, err := studied(kernel, targets)
	if err != nil {
		return nil, err
	}
	all, w := make([]seen, len(found)), watcher{view: studyView()}
	defer w.queues.close()
	var untyped error // why a map has no types in the file
	typed := false    // another one has
	var ids []uint32  // of the maps that are watched
	watched := make(map[*seen]*watchedMap)
	for i, target := range found {
		s := &all[i]
		s.target = target
		if s.Description, s.err = kernel.Describe(target); s.Frozen {
			continue
		}
		var opened []mapwatch.Map
		if opened, s.err = s.open(kernel); s.err != nil {
			s.pool, _ = w.queues.open(kernel, target) // if it is one
			continue
		}
		for _, m := range opened {
			defer m.Close()
		}
		s.shape, s.has = opened[0].Shape(), func(key []byte) bool {
			return slices.ContainsFunc(opened, func(m mapwatch.Map) bool { _, err := m.Lookup(key); return err == nil })
		}
		key, value := opened[0].Layouts()
		if types != "" {
			if k, v, err := option.FileTypes(types, s.shape); err == nil {
				key, value, s.types, typed = k, v, types, true
			} else {
				untyped = err
			}
		}
		study := newStudy(s.shape, key, value, w.view)
		study.NoCounts = study.NoCounts || strings.HasSuffix(s.target, "/*")
		s.Watched = &study.Watched
		ids = append(ids, s.ID)
		if !s.isScratch() {
			watched[s] = w.add(study, opened...)
		}
		if !strings.HasSuffix(s.target, "/*") {
			s.ports = readPortKeys(ctx, opened[0])
		}
	}
	if untyped != nil && !typed {
		return nil, untyped
	}
	var reading sync.WaitGroup
	var uses []code.Use
	var unread error
	reading.Go(func() { uses, unread = kernel.Uses(ctx, ids) })
	err = w.run(ctx, duration)
	if reading.Wait(); err != nil {
		return nil, err
	}
	for i := range all {
		s := &all[i]
		if m := watched[s]; m != nil {
			s.err, s.slow = m.err, w.isSlow(m)
			if life := m.Life(schema.Advice{}); life.Born+life.Gone > 0 || m.InPart() {
				s.pool = s.ports.takenSince(context.WithoutCancel(ctx), m.kernel[0])
			}
		}
		if s.unread = unread; s.Watched != nil {
			s.Uses = usesOf(uses, s.ID)
		} else if s.pool != nil {
			s.put = usesOf(uses, s.ID)
		}
	}
	proposals := propose(all)
	askTakeover(proposals, pairShown())
	return proposals, nil
}

// open opens the map, or all maps that are in it. The target then says so.
func (s *seen) open(kernel mapwatch.Kernel) (all []mapwatch.Map, err error) {
	m, err := kernel.Open(s.target)
	if err == nil {
		return []mapwatch.Map{m}, nil
	}
	if !errors.Is(err, mapwatch.ErrType) {
		return nil, err
	}
	inner, _ := kernel.Inner(s.target + "/*")
	for _, target := range inner {
		if m, err = kernel.Open(target); err == nil { // else it has just gone, or all are of a wrong type
			all = append(all, m)
		}
	}
	if len(inner) > 0 {
		s.target += "/*"
	}
	if len(all) == 0 {
		return nil, err
	}
	return all, nil
}

// studied returns the maps that targets stand for, in their order and each once.
func studied(kernel mapwatch.Kernel, targets []string) (found []string, err error) {
	known := make(map[uint32]bool)
	for _, target := range targets {
		if strings.HasSuffix(target, "/") {
			target += "*"
		}
		parsed, err := mapwatch.ParseTarget(target)
		if err != nil {
			return nil, err
		}
		pins := []string{target}
		if parsed.IsPattern() {
			if pins, err = kernel.Match(target); err != nil {
				return nil, err
			}
		}
		before := len(known)
		var denied error
		for _, pin := range pins {
			d, err := kernel.Describe(pin)
			if errors.Is(err, mapwatch.ErrPermission) {
				denied = err
			}
			switch {
			case parsed.IsPattern() && err != nil: // a program or a link
			case err != nil:
				return nil, err
			case !known[d.ID]:
				known[d.ID] = true
				found = append(found, pin)
			}
		}
		if parsed.IsPattern() && len(known) == before {
			if denied != nil {
				return nil, denied
			}
			return nil, fmt.Errorf("%w: no map is pinned at %s, or only maps that were named before", mapwatch.ErrNotFound, target)
		}
	}
	return found, nil
}

// studyView has the facts of this host, for studies.
func studyView() *hostView {
	view := &hostView{read: thisHost, now: time.Now}
	_ = view.begin(true) // jiffies take a privilege: without it, add reads the rest
	return view
}

const (
	studiedElements = 64 // of each scan
	studiedScans    = 5  // then the map needs no fields, as far as an agent can see
)

// lacksStudy reports whether it is still to be found out which fields b needs.
func (b *binding) lacksStudy() bool { return b.Profile == "" && !b.studied }

// beginStudy returns what a scan of b must add its first elements to, or nil. The owner calls it,
// and endStudy after the scan. Long values have data, not the state of a connection.
func (n *observer) beginStudy(b *binding) *study {
	if !b.lacksStudy() || b.kernel == nil || b.kernel.Shape().ValueBytes > schema.MostJudged {
		return nil
	}
	s := b.study
	if b.study = nil; s == nil { // or another scan has it
		s = n.studyOf(b)
	}
	return s
}

// studyOf returns a study of b that has read nothing yet.
func (n *observer) studyOf(b *binding) *study {
	shape := b.kernel.Shape()
	key, value := b.kernel.Layouts()
	if b.Types != "" {
		if k, v, err := option.FileTypes(b.Types, shape); err == nil {
			key, value = k, v
		}
	}
	s := newStudy(shape, key, value, &hostView{read: n.view.read, now: n.config.Now})
	id := b.kernel.watched()[0].Shape().ID // that of several kernel maps is another number
	s.id, s.fields = id, b.Fields
	s.uses = func(ctx context.Context) ([]code.Use, error) { return n.kernel.Uses(ctx, []uint32{id}) }
	return s
}

// compare compares the fields of the map with all that is known of it.
func (s *study) compare() (lacks []schema.Advised, wrong []string) {
	fields, err := schema.ParseFields(s.fields)
	if err != nil || s.add(nil, nil, 0, 0) != nil {
		return nil, nil
	}
	return s.Compare(fields)
}

// addFirst adds the first elements of a scan, and judges what is known by now.
func (s *study) addFirst(ctx context.Context, keys, values []byte, n int, ago int64) {
	if n < schema.FewElements || s.add(keys, values, min(n, studiedElements), time.Duration(ago)) != nil {
		return
	}
	s.scans++
	var needs []schema.Advised
	if s.fields == "" {
		needs = s.Advise().Fields
	}
	if s.scans == studiedScans && len(needs) == 0 { // what was seen is not all: programs may do more
		uses, err := s.uses(ctx)
		if err == nil { // it takes privileges that most agents lack
			s.Uses = usesOf(uses, s.id)
		}
		needs = s.surelyLacks()
	}
	s.setNeeds(needs)
}

// surelyLacks returns the fields that the map lacks beyond doubt.
func (s *study) surelyLacks() []schema.Advised {
	lacks, _ := s.compare()
	return slices.DeleteFunc(lacks, func(f schema.Advised) bool { return !f.Sure })
}

func (s *study) setNeeds(needs []schema.Advised) {
	var fields []string
	for _, f := range needs {
		fields = append(fields, f.Name+": "+f.String())
	}
	s.needs = strings.Join(fields, ", ")
}

// endStudy warns once if the map seems to need fields.
func (n *observer) endStudy(b *binding, s *study) {
	if s == nil || !b.lacksStudy() {
		return
	}
	b.study, b.studied = s, s.needs != "" || s.scans == studiedScans
	if !b.studied {
		return
	}
	b.study, b.needsFields = nil, s.needs
	if s.needs != "" {
		n.log.Warn("some bytes of a map seem to mean nothing on other hosts", "map", b.Name, "fields", s.needs, "todo", "mapgossip suggest "+b.Target)
	}
}
