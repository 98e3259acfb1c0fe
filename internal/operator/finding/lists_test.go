package finding

import (
	"strings"
	"testing"
)

// With a plain local field, new keys would reach the other hosts with zeros.
func TestFightOverValuesAdvisesInitialBytes(t *testing.T) {
	if f := Fight("m", "a", []string{"b"}, false, true); !strings.Contains(f.Remedy, "'local initial'") {
		t.Errorf("the remedy is %q", f.Remedy)
	}
}
