package audit

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/finding"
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
		m, err := s.openRelated(pin, name)
		if err != nil {
			return answer, err
		}
		defer m.Close()
		answer.Digest, err = s.digest(ctx, m)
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

// openRelated opens a map that is pinned beside a replicated map, or that is in the reach of the replicated maps.
func (s Setup) openRelated(pin, name string) (mapwatch.Map, error) {
	for _, c := range s.Configs {
		if path.IsAbs(pin) && path.Dir(path.Clean(pin)) == path.Dir(c.Target) {
			if m, err := s.Kernel.Open(pin); !errors.Is(err, mapwatch.ErrNotFound) {
				return m, err
			}
		}
	}
	programs, err := s.Kernel.Programs()
	if err != nil {
		return nil, err
	}
	replicated, _ := s.replicated()
	pins := s.pins()
	var found []unshared
	for _, m := range s.reachOf(programs, replicated).sorted() {
		if m := (unshared{ProgramMap: m, pins: pins[m.ID]}); slices.Contains(m.pins, pin) {
			return m.open(s.Kernel)
		} else if m.Name == name {
			found = append(found, m)
		}
	}
	if len(found) != 1 {
		return nil, fmt.Errorf("its programs use %d maps of that name", len(found))
	}
	m, err := found[0].open(s.Kernel)
	if errors.Is(err, mapwatch.ErrPermission) && len(found[0].pins) == 0 {
		err = errors.New("its agent can read only maps with a pin")
	}
	return m, err
}

// digest returns the Digest of a map of this host.
func (s Setup) digest(ctx context.Context, m mapwatch.Map) (Digest, error) {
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
