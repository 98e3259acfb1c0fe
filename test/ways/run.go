//go:build linux

package ways

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"

	"github.com/mapgossip/mapgossip/mapwatch"
)

// Options select what Run does. The zero value selects everything.
type Options struct {
	Folder string   // for pins: a directory on a BPF file system, made if it is missing
	Types  []string // names; empty: all, including refused types
	Ways   []string // names; empty: all
	Log    *slog.Logger
}

// Run tries every way on every type and passes the cells to report. An unexpected
// result is a cell with the outcome Unknown. Run returns an error if it could
// not measure. It takes about ten minutes under emulation.
func Run(ctx context.Context, o Options, report func(Cell)) error {
	if err := os.MkdirAll(o.Folder, 0o700); err != nil {
		return err
	}
	r := &runner{Options: o, report: report}
	if err := r.open(); err != nil {
		return err
	}
	left, err := r.round(ctx, r.cellsWanted(), rarely)
	if err != nil {
		return err
	}
	if _, err = r.round(ctx, left, scanInterval); err != nil {
		return err
	}
	if err := r.lives(ctx); err != nil {
		return err
	}
	if len(o.Ways) > 0 { // ways do not apply to refused types
		return nil
	}
	for _, k := range refusedTypes() {
		if wanted(o.Types, k.name) {
			r.report(k.try())
		}
	}
	return nil
}

type runner struct {
	Options
	report func(Cell)
	types  []Type // supported by this kernel and mapgossip
}

// place is a cell that was not measured yet.
type place struct {
	Type
	Way
}

func wanted(names []string, name string) bool { return len(names) == 0 || slices.Contains(names, name) }

// open tries each type alone, so that an unsupported one does not affect
// others.
func (r *runner) open() error {
	for _, t := range Types() {
		if !wanted(r.Options.Types, t.Name) {
			continue
		}
		outcome, reason := tryType(t)
		if outcome == "" {
			r.types = append(r.types, t)
			continue
		}
		if t.recent && outcome == Refused {
			continue
		}
		for _, w := range append(Ways(), Lives()...) {
			if wanted(r.Options.Ways, w.Name) {
				r.report(Cell{Type: t.Name, Way: w.Name, Outcome: outcome, Reason: reason})
			}
		}
	}
	return nil
}

// tryType creates and opens a map of the type. An empty outcome means that it
// works.
func tryType(t Type) (Outcome, string) {
	m, err := t.create("try")
	if err != nil {
		return refuse(t.Name, "create", err)
	}
	defer m.Close()
	info, err := m.Info()
	if err != nil {
		return Unknown, err.Error()
	}
	id, _ := info.ID()
	host, err := mapwatch.OpenHost()
	if err != nil {
		return Unknown, err.Error()
	}
	defer host.Close()
	opened, err := host.Open(fmt.Sprintf("id:%d", id))
	if err != nil {
		return Unknown, err.Error()
	}
	if err := opened.Close(); err != nil {
		return Unknown, err.Error()
	}
	return "", ""
}

func (r *runner) cellsWanted() (places []place) {
	for _, t := range r.types {
		for _, w := range Ways() {
			if !wanted(r.Options.Ways, w.Name) {
				continue
			}
			if _, err := w.mapConfig(t, "try", "/try"); err != nil {
				r.report(Cell{Type: t.Name, Way: w.Name, Outcome: Unknown, Reason: err.Error()})
				continue
			}
			w.alone = w.alone || t.isPerCPU() // so that the map's counters say how its change was found
			places = append(places, place{t, w})
		}
	}
	return places
}
