package config

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestManualConfigs: the agent accepts each of the manual's examples of its configuration file.
func TestManualConfigs(t *testing.T) {
	pages, err := filepath.Glob("../../../docs/*.md")
	must(t, err)
	reference, err := filepath.Glob("../../../docs/reference/*.md")
	must(t, err)
	pages = append(pages, reference...)
	keyring := writeFile(t, keyLine, 0o600)
	examples := 0
	for _, page := range pages {
		text, err := os.ReadFile(page)
		must(t, err)
		for _, found := range regexp.MustCompile("(?ms)^ *```yaml\n(.*?)^ *```$").FindAllStringSubmatch(string(text), -1) {
			if strings.Contains(found[1], "scrape_configs:") {
				continue // The example is a configuration of Prometheus.
			}
			examples++
			example := strings.ReplaceAll(found[1], "/etc/mapgossip/keyring", keyring)
			if _, config, ofChart := strings.Cut("\n"+example, "\nconfig:\n"); ofChart {
				example = config
			}
			if strings.HasPrefix(example, "program:") { // The example is a profile, which a configuration names.
				example = "maps:\n- target: /sys/fs/bpf/nat/*\n  profile: " + writeFile(t, example, 0o600)
			}
			c := newAgentSource(nil)
			must(t, c.ParseAgent([]string{"--node", "lb-1", "--config", writeFile(t, example, 0o600)}))
			if _, err := c.Options(); err != nil {
				t.Errorf("%s:\n%s%v", page, example, err)
			}
		}
	}
	if examples < 10 {
		t.Errorf("found %d examples", examples)
	}
}
