// Package tools installs the programs that examples and tests run. The Makefile calls the script
// install.sh, which has the package names of each distribution, and Go code calls the same script
// through [Install].
package tools

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strings"
)

//go:embed install.sh
var script string

// Install installs those of the programs that do not run on this machine, through sudo if the
// caller is not root. It writes to progress what it installs, or why it cannot.
func Install(ctx context.Context, progress io.Writer, programs ...string) error {
	// A guest has no bash for the script, and has been given its programs.
	if len(programs) == 0 || missing("bash") && !slices.ContainsFunc(programs, missing) {
		return nil
	}
	c := exec.CommandContext(ctx, "bash", append([]string{"-c", script, "install.sh"}, programs...)...)
	c.Stdout, c.Stderr = progress, progress
	if err := c.Run(); err != nil {
		return fmt.Errorf("install %s: %w", strings.Join(programs, ", "), err)
	}
	return nil
}

func missing(program string) bool {
	_, err := exec.LookPath(program)
	return err != nil
}
