package agent

import (
	"testing"
)

// TestSimilarPin: a pin that exists is no typing error, even if the agent refuses its map.
func TestSimilarPin(t *testing.T) {
	if guess := similarPin(writeFile(t, "", 0o600)); guess != "" {
		t.Errorf("did you mean %s?", guess)
	}
}
