package profile_test

import (
	"testing"
	"testing/synctest"

	"github.com/mapgossip/mapgossip/mapwatch"
	"github.com/mapgossip/mapgossip/test/need"
)

// TestSteadyCollectorsApart runs the collectors of two egress gateways at different times, as
// Cilium does.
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
