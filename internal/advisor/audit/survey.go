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

	"github.com/mapgossip/mapgossip/internal/hostmap/scan"
	"github.com/mapgossip/mapgossip/internal/operator/finding"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/node/status"
)

// unusedEvidence is part of the protocol between members, because Compare recognizes this exact text.
const unusedEvidence = "is used by no program: check that its target is not an old pin"

// Answer answers another member's Ask. It reads only the replicated maps and the maps that are
// related to them.
func Answer(ctx context.Context, s Setup, pin, name string) (answer status.Survey, err error) {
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
			answer.Suspects = append(answer.Suspects, status.Suspect{Map: c.Name, Evidence: why})
		}
	}
	r, _ := Run(ctx, s) // If the code cannot be read, the sampled elements still give evidence.
	for _, f := range r.Findings.OfCode(status.CodeUnusedMap).With(finding.Harmful) {
		answer.Suspects = append(answer.Suspects, status.Suspect{Map: f.Map, Evidence: unusedEvidence})
	}
	if !r.hidesInner {
		// No program here uses these maps, so each holds a daemon's own state or is left over from
		// an earlier load. The asking member decides: if its programs use the map, the pin on this
		// host is a leftover.
		for _, name := range r.ofDaemons {
			answer.Suspects = append(answer.Suspects, status.Suspect{Map: name, Evidence: unusedEvidence})
		}
	}
	for _, f := range append(r.Findings.OfCode(status.CodeMissingField), r.guesses...) {
		answer.Suspects = append(answer.Suspects, status.Suspect{Map: f.Map, Evidence: cmp.Or(f.Detail, f.Evidence), Settings: f.Answers})
	}
	return answer, ctx.Err()
}

// digestRelated returns the Digest of a map that is related to the replicated maps; see reach. A name
// may stand for several equal maps, as when a program is loaded once for each interface. A pin that no
// program is known to use is the last resort, because it may be left over from an earlier load.
func (s Setup) digestRelated(ctx context.Context, pin, name string) (status.Digest, error) {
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
		return status.Digest{}, cmp.Or(err, errors.New("its programs use no map of that name"))
	}
	first, err := s.digestUnshared(ctx, found[0])
	for _, m := range found[1:] {
		if other, wrong := s.digestUnshared(ctx, m); err == nil && (wrong != nil || !reflect.DeepEqual(first, other)) {
			err = cmp.Or(wrong, fmt.Errorf("its programs use %d different maps of that name, so give each the same pin on both hosts", len(found)))
		}
	}
	return first, err
}

// digestUnshared returns the Digest of a map that is not replicated. For .rodata, it reads the copy
// in Setup.Constants.
func (s Setup) digestUnshared(ctx context.Context, of unshared) (status.Digest, error) {
	if copied, has := s.Constants[of.ID]; has {
		return s.digest(ctx, copied)
	}
	m, err := of.open(s.Kernel)
	if errors.Is(err, mapwatch.ErrPermission) && len(of.pins) == 0 {
		err = fmt.Errorf("its agent can read only maps with a pin (let your loader pin the map, or run '%s' on that host)", pinCommand(of.ID, of.Name))
	}
	if err != nil {
		return status.Digest{}, err
	}
	defer m.Close()
	return s.digest(ctx, m)
}

// digest returns the Digest of a map of this host.
func (s Setup) digest(ctx context.Context, m scan.Map) (status.Digest, error) {
	view := s.view()
	if err := view.Begin(false); err != nil {
		return status.Digest{}, err
	}
	id := identity{make(map[uint32]string), view.Host().HardwareAddresses}
	indexes, _ := view.Host().Interfaces.Indexes()
	for name, index := range indexes {
		id.interfaces[uint32(index)] = name
	}
	return digestOf(ctx, m, id)
}
