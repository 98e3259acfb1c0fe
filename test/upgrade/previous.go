// Package upgrade holds the promise that a cluster of the last release can be upgraded to this source
// tree host by host, and rolled back. Its tests run real agents of both while programs go on writing.
//
// The file "previous" has the commit of the last release.
package upgrade

import (
	_ "embed"
	"strings"
)

//go:embed previous
var previous string

// Previous returns the commit of the last release.
func Previous() string { return strings.TrimSpace(previous) }
