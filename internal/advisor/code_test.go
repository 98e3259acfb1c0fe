package advisor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/bpf/code"
	"github.com/mapgossip/mapgossip/internal/field/schema"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
	"github.com/mapgossip/mapgossip/test/hosttest"
)

// TestSuggestQuiet checks that the code of the programs decides the proposal for a map that is
// still empty.
func TestSuggestQuiet(t *testing.T) {
	kernel := fake.NewKernel(nil)
	lastSeen := code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16}).SetUses(lastSeen)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/other"})
	all, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/sys/fs/bpf/nat/"}, "", time.Millisecond)
	if err != nil || len(all) != 2 {
		t.Fatalf("%d proposals, %v", len(all), err)
	}
	if p := all[0]; !p.Shared || p.Name != "flows" || p.Fields != "value[8:16]: time" || p.Deletes != "" || p.Refresh != usualRefresh {
		t.Errorf("flows: %+v", p)
	}
	if all[1].Shared {
		t.Errorf("nothing is known of %s, and yet it is shared", all[1].Name)
	}
}

// secretive is a kernel that refuses to show the code of programs.
type secretive struct{ mapwatch.Kernel }

func (secretive) Uses(context.Context, []uint32) ([]code.Use, error) {
	return nil, mapwatch.ErrPermission
}

// TestSuggestUnread checks that the reason why the programs could not be read appears only once.
func TestSuggestUnread(t *testing.T) {
	kernel := fake.NewKernel(nil)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows"})
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/other"})
	all, err := Suggest(t.Context(), secretive{kernel}, hosttest.View(), []string{"/sys/fs/bpf/nat/"}, "", time.Millisecond)
	if err != nil || len(all) != 2 {
		t.Fatalf("%d proposals, %v", len(all), err)
	}
	if said := strings.Count(strings.Join(append(all[0].Questions, all[1].Questions...), "\n"), mapwatch.ErrPermission.Error()); said != 1 {
		t.Errorf("said %d times: %q, %q", said, all[0].Questions, all[1].Questions)
	}
}

// closedPins is a kernel with pins that this user may not read.
type closedPins struct{ mapwatch.Kernel }

func (closedPins) Match(string) ([]string, error) { return []string{"/sys/fs/bpf/nat/flows"}, nil }
func (closedPins) Describe(target string) (mapwatch.Description, error) {
	return mapwatch.Description{}, fmt.Errorf("open map %s: %w", target, mapwatch.ErrPermission)
}

// TestStudyClosedPins checks that a directory of unreadable pins causes a permission error, and is
// not reported as empty.
func TestStudyClosedPins(t *testing.T) {
	if _, err := expand(closedPins{}, []string{"/sys/fs/bpf/nat/"}); !errors.Is(err, mapwatch.ErrPermission) {
		t.Errorf("got %v, want %v", err, mapwatch.ErrPermission)
	}
}

// TestMonitorDecidesOnce checks that scans share one Sampler until it has found a field, or has seen
// the last scan.
func TestMonitorDecidesOnce(t *testing.T) {
	var m Monitor
	s := &Sampler{scans: SampledScans - 1}
	if m.Return(s) || !m.Pending() || m.Lend() != s || m.Lend() != nil {
		t.Fatalf("before the last scan: %+v", m)
	}
	found := &Sampler{missing: []schema.Field{{Name: "value[0:8]", Kind: schema.Time}}}
	if !m.Return(found) || m.Pending() || m.Lend() != nil || m.Missing() != "value[0:8]: time" {
		t.Errorf("after the decision: %+v", m)
	}
	m = Monitor{}
	if s.scans++; m.Return(s) || m.Pending() || m.Missing() != "" {
		t.Errorf("after the last scan: %+v", m)
	}
}
