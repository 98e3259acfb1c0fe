package config

import (
	"os"
	"strings"
	"testing"
)

// The unit's directory is weaker than a flag, a variable and the file.
func TestUnitPinsAreTheWeakestSetting(t *testing.T) {
	const offered = "/sys/fs/bpf/mapgossip"
	const underUnit = unitPinsVariable + "=" + offered
	service, err := os.ReadFile("../../../deploy/systemd/mapgossip.service")
	must(t, err)
	if !strings.Contains(string(service), "\nEnvironment="+underUnit+"\n") {
		t.Errorf("the unit does not set %s", underUnit)
	}
	keyring := writeFile(t, keyLine, 0o600)
	for _, test := range []struct {
		name, env, flag, file string
		want                  string
		optional              bool
	}{
		{name: "no unit"},
		{name: "unit", env: underUnit, want: offered, optional: true},
		{name: "file", env: underUnit, file: "capture-pins: /a", want: "/a"},
		{name: "file names the unit's directory", env: underUnit, file: "capture-pins: " + offered, want: offered},
		{name: "variable", env: underUnit + " MAPGOSSIP_CAPTURE_PINS=/b", file: "capture-pins: /a", want: "/b"},
		{name: "flag", env: underUnit, flag: "--capture-pins=/c", want: "/c"},
		{name: "off by file", env: underUnit, file: `capture-pins: ""`},
		{name: "off by variable", env: underUnit + " MAPGOSSIP_CAPTURE_PINS="},
		{name: "off by flag", env: underUnit, flag: "--capture-pins=", file: "capture-pins: /a"},
		{name: "empty variable and file", env: underUnit + " MAPGOSSIP_CAPTURE_PINS=", file: "capture-pins: /a", want: "/a"},
	} {
		t.Run(test.name, func(t *testing.T) {
			file := writeFile(t, exampleMaps+"\n"+test.file+"\n", 0o600)
			args := append(strings.Fields(test.flag), "--config", file, "--keyring", keyring, "--state-dir", t.TempDir())
			got := parsed(t, strings.Fields(test.env), args...).Config
			optional := got.CapturePinsOptional
			if got.CapturePins != test.want || optional != test.optional {
				t.Errorf("got %q, optional: %t; want %q, %t", got.CapturePins, optional, test.want, test.optional)
			}
		})
	}
}
