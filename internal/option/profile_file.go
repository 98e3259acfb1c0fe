package option

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mapgossip/mapgossip/internal/option/profile"
	"github.com/mapgossip/mapgossip/internal/text/textfile"
)

const maxProfileBytes = 1 << 18

// ProfileText returns the text of a built-in profile, or reads that of a file.
func ProfileText(name string) (string, error) {
	if !profile.IsFile(name) {
		text, err := profile.Text(name)
		if err != nil {
			err = fmt.Errorf("%w; for a file, write its path, such as ./%s", err, name)
		}
		return text, err
	}
	text, err := textfile.Read(name, maxProfileBytes)
	if err != nil {
		return "", fmt.Errorf("read profile %s: %w; the systemd unit needs an absolute path outside /home, /root and /tmp, such as /etc/mapgossip/nat.profile.yaml", name, err)
	}
	return string(text), nil
}

// ReadProfiles returns a copy of configs with the text of each profile's file. A running agent uses
// only that text, so neither an edit nor a stalled disk affects it before the next reload. Faults
// reports the errors.
func ReadProfiles(configs []MapConfig) []MapConfig {
	configs = slices.Clone(configs)
	texts := make(map[string]string) // Read each file once, so that all maps get the same version.
	for i, c := range configs {
		if HasProfileFile(c) && c.ProfileText == "" {
			if texts[c.Profile] == "" {
				texts[c.Profile], _ = ProfileText(c.Profile)
			}
			configs[i].ProfileText = texts[c.Profile]
		}
	}
	return configs
}

// HasProfileFile reports whether the profile of c is a file.
func HasProfileFile(c MapConfig) bool { return profile.IsFile(c.Profile) }

// HasBuiltInProfile reports whether p uses a built-in profile, which was checked against the source
// of its program. A profile from a file may be incomplete, so it is checked for mistakes like any
// configuration that a user wrote.
func (p *Parsed) HasBuiltInProfile() bool { return p.Profile != "" && !HasProfileFile(p.MapConfig) }

// ProfileOf returns the profile that o names. It reads a file only if ReadProfiles has not.
func ProfileOf(o MapOptions) (p profile.Profile, err error) {
	text := o.ProfileText
	if text == "" || !profile.IsFile(o.Profile) {
		text, err = ProfileText(o.Profile)
		if err != nil {
			return p, err
		}
	}
	p, err = profile.Parse(o.Profile, text)
	if err != nil {
		return p, err
	}
	for _, m := range p.Maps {
		if err := cmp.Or(checkProfileOptions(m), checkProfileLinks(p, m)); err != nil {
			return profile.Profile{}, fmt.Errorf("profile %s: map %s: %w", p.Name, m.Name, err)
		}
	}
	return p, nil
}

// checkProfileOptions validates each option of a profile in isolation. Combinations are not
// checked, because the user's own options may complete them.
func checkProfileOptions(m profile.Map) error {
	var allowed []string
	for _, o := range Options() {
		if slices.Contains([]string{"profile", "members", "writers", "exclude"}, o.Name) { // These options take effect before the profile is applied.
			continue
		}
		allowed = append(allowed, o.Name)
		if value, has := m.Options[o.Name]; has {
			var c MapConfig
			value = strings.TrimSpace(value)
			if value == "" {
				return fmt.Errorf("%s has no value: write one, or remove the line", o.Name)
			}
			if err := c.Set(o.Name, value); err != nil {
				return err
			}
			if err := checkChoice(c.Get(o.Name), o); err != nil {
				return err
			}
		}
	}
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(m.Options)), slices.Sorted(maps.Keys(m.Needs))) {
		if !slices.Contains(allowed, name) {
			return fmt.Errorf("unknown option %q: a profile can set %s", name, strings.Join(allowed, ", "))
		}
	}
	return nil
}

// checkProfileLinks refuses a misspelled map in the option keeps. A pattern would wait for that map
// indefinitely.
func checkProfileLinks(p profile.Profile, m profile.Map) error {
	for _, l := range Parse(MapConfig{MapOptions: MapOptions{Keeps: strings.TrimSpace(m.Options["keeps"])}}).Links {
		if l.malformed {
			return fmt.Errorf("keeps %q: want MAP=KEY, such as reverse=value[8:14]", l.Line)
		}
		if _, err := p.Map(l.Map); err != nil {
			return fmt.Errorf("keeps %s: the profile has no map %s: correct the name, or add '- name: %[2]s' to maps", l.Line, l.Map)
		}
	}
	return nil
}

// checkProfile checks the option profile. For a pattern it checks all maps of a file, because any
// of them may be pinned later.
func checkProfile(c MapConfig) error {
	if !HasProfileFile(c) {
		// The options of a built-in profile agree with each other, but may conflict with writers.
		if err := ValidName("profile name", c.Profile, MaxNameBytes); err != nil || c.Writers == "" {
			return err
		}
	}
	if strings.ContainsAny(c.Profile, ",\n") {
		return fmt.Errorf("profile %q: commas and line breaks separate options: rename the file", c.Profile)
	}
	if !IsPattern(c) {
		return nil
	}
	p, _ := ProfileOf(c.MapOptions) // WithProfile reports the error.
	for _, m := range p.Maps {
		one := MapAt(Parse(c), m.Name, "/map").MapConfig
		if one, err := WithDefaults(one, p); err == nil { // Otherwise the agent skips the pin, and says why.
			if faults := Contradictions(one); len(faults) > 0 {
				return fmt.Errorf("profile %s: map %s: %w", p.Name, m.Name, faults[0].Err)
			}
		}
	}
	return nil
}
