package advisor

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mapgossip/mapgossip/internal/host/hosttest"
	"github.com/mapgossip/mapgossip/internal/option"
	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/mapwatch/code"
	"github.com/mapgossip/mapgossip/mapwatch/fake"
)

// TestSuggestQuiet: the code of the programs says what a map is for that has no elements yet.
func TestSuggestQuiet(t *testing.T) {
	kernel := fake.NewKernel(nil)
	lastSeen := code.Use{Member: code.Member{At: 8, Bytes: 8}, Does: code.StoresClock, Unit: code.Unit{By: 1}, InPlace: true}
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/flows", ValueBytes: 16}).SetUses(lastSeen)
	kernel.AddMap(mapwatch.Shape{Target: "/sys/fs/bpf/nat/other"})
	all, err := Suggest(t.Context(), kernel, hosttest.View(), []string{"/sys/fs/bpf/nat/"}, "", time.Millisecond)
	if err != nil || len(all) != 2 {
		t.Fatalf("%d proposals, %v", len(all), err)
	}
	if p := all[0]; !p.Shared || p.Name != "flows" || p.Fields != "value[8:16]: time" || p.Deletes != option.DeletesNewest || p.Refresh != usualRefresh {
		t.Errorf("flows: %+v", p)
	}
	if all[1].Shared {
		t.Errorf("nothing is known of %s, and yet it is shared", all[1].Name)
	}
}

// secretive is a kernel that does not show the code of programs.
type secretive struct{ mapwatch.Kernel }

func (secretive) Uses(context.Context, []uint32) ([]code.Use, error) {
	return nil, mapwatch.ErrPermission
}

// TestSuggestUnread: it is said once why the code of the programs told nothing.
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

// closedPins has pins that this user may not read.
type closedPins struct{ mapwatch.Kernel }

func (closedPins) Match(string) ([]string, error) { return []string{"/sys/fs/bpf/nat/flows"}, nil }
func (closedPins) Describe(target string) (mapwatch.Description, error) {
	return mapwatch.Description{}, fmt.Errorf("open map %s: %w", target, mapwatch.ErrPermission)
}

// TestStudyClosedPins: to a user who may not read the pins of a directory, it is not empty.
func TestStudyClosedPins(t *testing.T) {
	if _, err := expand(closedPins{}, []string{"/sys/fs/bpf/nat/"}); !errors.Is(err, mapwatch.ErrPermission) {
		t.Errorf("got %v, want %v", err, mapwatch.ErrPermission)
	}
}

// TestMonitorDecidesOnce: the first decision stays, and only it is reported. Until then, scans share one Sampler.
func TestMonitorDecidesOnce(t *testing.T) {
	var m Monitor
	s := &Sampler{scans: SampledScans - 1}
	if m.Return(s) || !m.Pending() || m.Lend() != s || m.Lend() != nil {
		t.Fatalf("before the last scan: %+v", m)
	}
	const missing = "value[0:8]: time"
	if !m.Decide(missing) || m.Decide("other") || m.Return(s) || m.Pending() || m.Lend() != nil || m.Missing() != missing {
		t.Errorf("after the decision: %+v", m)
	}
	m = Monitor{}
	if s.scans++; m.Return(s) || m.Pending() || m.Missing() != "" {
		t.Errorf("after the last scan: %+v", m)
	}
}
