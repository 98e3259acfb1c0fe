//go:build linux

package sys

import (
	"os"
	"strings"
)

// apparmorProfile returns the AppArmor profile that this process is held to; "" if there is none.
func apparmorProfile() string {
	current, err := os.ReadFile("/proc/self/attr/apparmor/current")
	if err != nil { // before Linux 5.8
		current, _ = os.ReadFile("/proc/self/attr/current")
	}
	return enforcedProfile(string(current))
}

// enforcedProfile reads such a file: "docker-default (enforce)". Other security modules have no mode.
func enforcedProfile(current string) string {
	profile, enforced := strings.CutSuffix(strings.TrimSpace(current), " (enforce)")
	if !enforced {
		return ""
	}
	return profile
}
