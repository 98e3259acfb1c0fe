// Package upgrade holds the promise that members of all released versions work together in one
// cluster with this source tree's. Its test replaces the agents of a cluster one by one, from each
// release to this source tree, while programs go on writing.
//
// The file "previous" lists the releases.
package upgrade

import (
	_ "embed"
	"strings"
)

//go:embed previous
var previous string

// Releases returns the released commits, the oldest first.
func Releases() (commits []string) {
	for line := range strings.Lines(previous) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			commits = append(commits, line)
		}
	}
	return commits
}
