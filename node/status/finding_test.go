package status

import (
	"encoding/json"
	"testing"
)

func TestSeverityIsListOfVerdictsInJSON(t *testing.T) {
	for severity, want := range map[Severity]string{
		0:                         `[]`,
		Unfit:                     `["fit"]`,
		NotReady | OutOfSync:      `["ready","in_sync"]`,
		Unhealthy | BlocksRollout: `["healthy","rollout"]`,
	} {
		text, err := json.Marshal(severity)
		if err != nil || string(text) != want {
			t.Errorf("%05b is %s, want %s: %v", severity, text, want, err)
		}
		read := ^severity
		if err := json.Unmarshal(text, &read); err != nil || read != severity {
			t.Errorf("%s reads as %05b: %v", text, read, err)
		}
	}
}

func TestSeveritySkipsUnknownVerdicts(t *testing.T) {
	var read Severity
	if err := json.Unmarshal([]byte(`["later","fit"]`), &read); err != nil || read != Unfit {
		t.Errorf("got %05b: %v", read, err)
	}
}
