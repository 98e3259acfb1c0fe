//go:build linux

package mapwatch

import (
	"errors"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// The usual causes: the agent was started without sudo, or got the directory of the pins.
func TestExplainPin(t *testing.T) {
	dir := t.TempDir()
	for _, test := range []struct {
		path  string
		wraps error
		says  string
	}{
		{dir, ErrNotMap, "'" + dir + "/*' stands for all maps in it"},
		{dir + "/closed/pin", ErrPermission, "run as root"},
	} {
		if err := explainPin(test.path, unix.EACCES); !errors.Is(err, test.wraps) || !strings.Contains(err.Error(), test.says) {
			t.Errorf("%s: %v; want %q", test.path, err, test.says)
		}
	}
}
