package agent

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/mapgossip/mapgossip/internal/finding"
	"github.com/mapgossip/mapgossip/node"
)

func TestOpenKeyringIsToldOf(t *testing.T) {
	for mode, want := range map[os.FileMode]bool{0o600: false, 0o640: false, 0o644: true} {
		var logged bytes.Buffer
		path := writeFile(t, "", mode)
		checkKeyringMode(finding.NewBoard(slog.New(slog.NewTextHandler(&logged, nil))), path)
		if got := strings.Contains(logged.String(), fmt.Sprintf("file=%s mode=%s", path, mode)); got != want {
			t.Errorf("mode %s: logged %q, want a warning: %v", mode, &logged, want)
		}
	}
}

func TestOpenBindIsToldOf(t *testing.T) {
	for _, test := range []struct {
		bind    string
		keyring [][]byte
		want    bool
	}{
		{"0.0.0.0:7946", nil, true},
		{"192.0.2.1:7946", nil, true},
		{"0.0.0.0:7946", [][]byte{make([]byte, 16)}, false},
		{"127.0.0.2:7946", nil, false},
		{"[::1]:7946", nil, false},
		{"[::ffff:127.0.0.1]:7946", nil, false},
	} {
		var logged bytes.Buffer
		warnOpenBind(slog.New(slog.NewTextHandler(&logged, nil)), node.Config{Bind: netip.MustParseAddrPort(test.bind), Keyring: test.keyring})
		if got := strings.Contains(logged.String(), "level=WARN msg=\"TRAFFIC IS NOT ENCRYPTED"); got != test.want {
			t.Errorf("%s, %d keys: logged %q", test.bind, len(test.keyring), &logged)
		}
	}
}
