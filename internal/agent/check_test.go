package agent

import (
	"testing"
)

// An existing pin is never reported as a typing error, even if the agent refuses its map.
func TestSimilarPin(t *testing.T) {
	if guess := similarPin(writeFile(t, "", 0o600)); guess != "" {
		t.Errorf("did you mean %s?", guess)
	}
}
