package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/internal/scan"
	"github.com/mapgossip/mapgossip/mapwatch"
)

// Survey is what a member says about its kernel maps, for the rehearsal of another member. The JSON names are a contract.
type Survey struct {
	Shared   []string  `json:"shared"` // the targets of the maps that it replicates
	Suspects []Suspect `json:"suspects"`
	Digest   Digest    `json:"digest"` // of the map that was asked for
}

// Suspect is bytes of a replicated map that seem to be valid on one host only. What a daemon has written shows that
// only on the daemon's host. Without Settings, the whole map is suspect, and Evidence follows its name.
type Suspect struct {
	Map      string   `json:"map"`
	Evidence string   `json:"evidence"`
	Settings []string `json:"settings"` // each of these lines settles it
}

// unusedEvidence is part of the protocol: Compare recognizes it.
const unusedEvidence = "is used by no program: check that its target is not an old pin"

// Answer answers an Ask of another member. It reads only maps that belong with the replicated maps.
func Answer(ctx context.Context, s Setup, pin, name string) (answer Survey, err error) {
	if probe, mapName, is := strings.Cut(name, probeMark); is {
		return s.answerProbe(ctx, probe, mapName)
	}
	if pin != "" || name != "" {
		answer.Digest, err = s.digestRelated(ctx, pin, name)
		return answer, err
	}
	for _, c := range s.Configs {
		answer.Shared = append(answer.Shared, c.Target)
		if why := c.Unsent(); why != "" {
			answer.Suspects = append(answer.Suspects, Suspect{Map: c.Name, Evidence: why})
		}
	}
	r, _ := Run(ctx, s) // without the code, the elements are the evidence
	for _, f := range r.Findings.OfKind(finding.UnusedMap).With(finding.Harmful) {
		answer.Suspects = append(answer.Suspects, Suspect{Map: f.Map, Evidence: unusedEvidence})
	}
	if !r.hidesInner {
		for _, name := range r.ofDaemons { // only a host whose programs use the map can tell it from an old pin
			answer.Suspects = append(answer.Suspects, Suspect{Map: name, Evidence: unusedEvidence})
		}
	}
	for _, f := range r.Findings.OfKind(finding.MissingField) {
		answer.Suspects = append(answer.Suspects, Suspect{f.Map, strings.TrimPrefix(f.Evidence, "map "+f.Map+": "), f.Answers})
	}
	return answer, ctx.Err()
}

// digestRelated returns the Digest of a map in the reach of the replicated maps. A name may stand for several equal maps,
// as when a program is loaded once for each interface. A pin that no program is known to use comes last, because it may
// be left from an earlier load.
func (s Setup) digestRelated(ctx context.Context, pin, name string) (Digest, error) {
	programs, err := s.Kernel.Programs()
	replicated, _ := s.replicated()
	pins := s.pins()
	var found []unshared
	for _, m := range s.reachOf(programs, replicated).sorted() {
		if m := (unshared{ProgramMap: m, pins: pins[m.ID]}); slices.Contains(m.pins, pin) {
			return s.digestUnshared(ctx, m)
		} else if m.Name == name {
			found = append(found, m)
		}
	}
	if len(found) == 0 {
		if path.IsAbs(pin) && slices.ContainsFunc(s.Configs, func(c option.Parsed) bool { return path.Dir(path.Clean(pin)) == path.Dir(c.Target) }) {
			return s.digestUnshared(ctx, unshared{pins: []string{pin}})
		}
		return Digest{}, cmp.Or(err, errors.New("its programs use no map of that name"))
	}
	first, err := s.digestUnshared(ctx, found[0])
	for _, m := range found[1:] {
		if other, wrong := s.digestUnshared(ctx, m); err == nil && (wrong != nil || !reflect.DeepEqual(first, other)) {
			err = cmp.Or(wrong, fmt.Errorf("its programs use %d different maps of that name, so give each the same pin on both hosts", len(found)))
		}
	}
	return first, err
}

// digestUnshared returns the Digest of a map that is not replicated. For .rodata, it reads the copy in Setup.Constants.
func (s Setup) digestUnshared(ctx context.Context, of unshared) (Digest, error) {
	if copied, has := s.Constants[of.ID]; has {
		return s.digest(ctx, copied)
	}
	m, err := of.open(s.Kernel)
	if errors.Is(err, mapwatch.ErrPermission) && len(of.pins) == 0 {
		err = fmt.Errorf("its agent can read only maps with a pin (let your loader pin the map, or run '%s' on that host)", pinCommand(of.ID, of.Name))
	}
	if err != nil {
		return Digest{}, err
	}
	defer m.Close()
	return s.digest(ctx, m)
}

// digest returns the Digest of a map of this host.
func (s Setup) digest(ctx context.Context, m scan.Map) (Digest, error) {
	view := s.view()
	if err := view.Begin(false); err != nil {
		return Digest{}, err
	}
	id := identity{make(map[uint32]string), view.Host().HardwareAddresses}
	indexes, _ := view.Host().Interfaces.Indexes()
	for name, index := range indexes {
		id.interfaces[uint32(index)] = name
	}
	return digestOf(ctx, m, id)
}
