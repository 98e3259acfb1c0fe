package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestSteadyCollectorsApart runs the collectors of two egress gateways at different times, as Cilium does.
func TestSteadyCollectorsApart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, story := range map[string]func(*steadyRun){"owner": (*steadyRun).ownerCollectsFirst, "standby": (*steadyRun).standbyCollectsFirst} {
		for _, mode := range []mapwatch.Mode{mapwatch.ModeFexit, mapwatch.ModeScan} {
			t.Run(name+"/"+string(mode), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					story(newSteadyRun(t, steadyModel{profile: "cilium-egress", load: modelCiliumEgress, capacity: 600}, mode))
				})
			})
		}
	}
}

// ownerCollectsFirst lets the owner delete connections whose SNAT elements its kernel has evicted.
func (s *steadyRun) ownerCollectsFirst() {
	owner, standby := s.hosts[0], s.hosts[1]
	s.run(10, s.usual)
	s.spare()
	s.run(8, s.flood)
	s.run(22, s.usual)
	s.collect(owner)
	s.run(5, s.usual)
	pass(steadyDelay * time.Second)
	wantFit(s.t, owner.lasting, "")
	s.wantVerdicts()

	// Only connections that the owner still tracks may have more than the owner's SNAT elements.
	want := owner.shared[0].Content()
	for _, f := range s.all {
		if all := owner.program.(egressModel).elements(f); all[2].exists() {
			want[string(all[0].key)], want[string(all[1].key)] = "", ""
		}
	}
	orphans := 0
	for key := range standby.shared[0].Content() {
		if _, wanted := want[key]; !wanted {
			orphans++
		}
	}
	if !s.overflowed || orphans > 0 {
		s.t.Errorf("the standby has %d SNAT elements of deleted connections; overflowed: %t", orphans, s.overflowed)
	}
}

// standbyCollectsFirst lets the standby delete connections whose deadline has just passed, before and after an overflow.
func (s *steadyRun) standbyCollectsFirst() {
	s.run(20, s.usual)
	s.collect(s.hosts[1])
	s.wantVerdicts()

	s.run(8, s.flood)
	s.run(22, s.usual)
	s.collect(s.hosts[1])
	for range 4 {
		s.wantVerdicts()
		s.run(1, s.usual)
	}
}
